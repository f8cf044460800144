package cluster

import "k8s.io/apimachinery/pkg/types"

// Versions returns the resource versions that the caches of PersistentVolumes and of claims have
// reached, so that a later process can ask the API server what has happened since. The version of the
// claims is empty unless that cache has the claim. Either is empty if it is unknown.
func (i *Informers) Versions(claim types.UID) (pvs, claims string) {
	// The version is read first, so that it can't be one from after the deletion of the claim.
	claims = i.claims.version()
	if i.ClaimByUID(claim) == nil {
		claims = ""
	}
	return i.pvs.version(), claims
}

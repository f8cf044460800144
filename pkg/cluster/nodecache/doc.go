// Package nodecache decides which PVs and PVCs a sidecar caches with --node-deployment, where each
// node runs one, so that its memory doesn't grow with the volumes of other nodes. It sends no requests.
//
// An object that such a cache lacks may well exist. Before you add a reader or a rule, see
// docs/design/node-caches.md for the invariant, and scope.go for what is stored.
//
// # Leaving the cache is not a deletion
//
// pkg/cluster/filter.go drops objects as they are decoded, and describes which events handlers get.
// A dropped change becomes a bookmark, so the cache's resource version still advances. If a dropped
// object is deleted while the cache has to list again, handlers don't learn of that deletion.
//
// With --node-deployment-pv-label-filter, the API server already leaves out most PVs of other nodes.
// selector.go decides when that is safe.
//
// # Why each reader is safe
//
// A local PV is a PV of this driver that this node has created or can reach. A guard is a check
// before DeleteVolume. An operation is all CreateVolume calls for one PVC. Twins are volumes that
// share a handle or a directory. Rebinding gives a recreated PVC the volume of the earlier PVC.
// Below, "read" means that an object comes from the API server and not from the cache.
//
//   - The search for twins counts only local PVs, even for a volume that has no PV. The list of PVs
//     after a takeover also skips the PVs of other nodes.
//   - The guard ClaimDeleted looks for PVCs that ask for a volume, and those PVCs aren't Bound, so
//     they are stored. The PVC in claimRef is read before the deletion. So are the PVCs of released
//     twins, with one exception that the design page describes.
//   - A deletion waits until its PVC has left the cache. If the node hasn't provisioned that PVC, the
//     cache may never have had it, so the deleter also checks that the caches are recent.
//   - Bound PVCs don't count for the guard NoClaimToRebind, and don't hold a data source's finalizer.
//   - The guard ClonesFinished and the provisioner treat an unfinished operation as unwanted whether
//     its PVC is Bound or missing. The PVC is read where the difference decides about data.
//   - The PV that ends an operation, or was just saved, is local. If the name of a new PV turns
//     out to be taken, the existing PV is read.
//   - The PV finalizer and the copies of a delete delay are written only to stored PVs, with their
//     resource version as a precondition.
//   - Clone protection reads a PV that the cache lacks, to leave other drivers' sources alone.
//   - The node cleanup handles only released PVs and unbound PVCs, and reads a PV and its PVC
//     before it removes the PV.
//   - Rebinding takes only names from the caches, and reads the objects. When a class begins to
//     rebind, the node lists again only if it has used a selector. It remembers the volume of each
//     deleted PVC until it sees the release, but may forget the volume after 15 minutes.
//   - The node that provisions a clone reads a source that its cache lacks. The design page says
//     when the other nodes do.
//   - The sidecar counts the delayed volumes that cause requests by kube-controller-manager. The count
//     can miss a Bound PVC that has the name of an earlier PVC, but no decision depends on it.
//
// TestFilteredCachesDecideLikeWholeOnes in package caches plays random changes, and compares the
// verdicts and placements of whole and filtered caches.
package nodecache

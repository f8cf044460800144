// Package nodecache decides which PVs and PVCs a sidecar caches with --node-deployment, where each
// node runs one, so that its memory doesn't grow with the volumes of other nodes. It sends no requests.
//
// An object that such a cache lacks may well exist. Before you add a reader or a rule, see
// docs/design/node-caches.md, which lists what is stored.
//
// # Leaving the cache is not a deletion
//
// pkg/cluster/filter.go drops objects as they are decoded, and describes what handlers get. A
// dropped change becomes a bookmark, so the cache's resource version still advances. The deletion
// of a dropped object is missed if the cache has to list again.
//
// # Why each reader is safe
//
// A local PV is one of this driver that this node has created or can reach. A guard is a check before
// DeleteVolume, and an operation is all CreateVolume calls for one PVC. To read is to ask the API server.
//
//   - The search for twins, which share a volume's handle or directory, counts only local PVs, even
//     for a volume that has no PV. The list after a takeover skips the others too.
//   - The guard ClaimDeleted looks for PVCs that ask for a volume, and those aren't Bound. The PVC in
//     claimRef is read before the deletion, and so are those of released twins, with the design
//     page's exception.
//   - Bound PVCs don't count for the guard NoClaimToRebind, and don't hold a data source's finalizer.
//   - The guard ClonesFinished and the provisioner treat an unfinished operation as unwanted whether
//     its PVC is Bound or missing. The PVC is read where the difference decides about data.
//   - The PV that ends an operation, or was just saved, is local. A PV that turns out to have the
//     name of a new one is read.
//   - The PV finalizer and the copies of a delete delay are written only to stored PVs, with their
//     resource version as a precondition.
//   - Clone protection reads a PV that the cache lacks, to leave other drivers' sources alone.
//   - The node cleanup handles only released PVs and unbound PVCs, and reads a PV and its PVC
//     before it removes the PV.
//   - Rebinding takes only names from the caches, and reads the objects. When a class begins to
//     rebind, the node doesn't list again. Instead, it remembers the volume of each deleted PVC
//     until it sees the release. It may forget the volume after 15 minutes.
//   - The node that provisions a clone reads a source that its cache lacks. The design page says
//     when the other nodes do.
//   - The count of delayed volumes that cost kube-controller-manager requests decides nothing. It
//     can miss a Bound PVC that has the name of an earlier one.
//
// TestFilteredCachesDecideLikeWholeOnes in package caches plays random changes, and compares the
// verdicts and placements of whole and filtered caches.
package nodecache

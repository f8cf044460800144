// Package nodecache decides which PVs and PVCs the sidecar of one node stores, so that its memory
// doesn't grow with the volumes of other nodes. It sends no requests.
//
// An object that such a cache lacks may well exist. Before you add a reader or a rule, see
// docs/design/node-caches.md, which says why each reader is safe.
package nodecache

// Package cluster connects the sidecar to the API server. Given a rest.Config and the driver's name,
// it provides rate-limited clients, informer caches with trimmed objects, and helpers for single
// requests. Objects from its caches are read-only. The package never writes such an object back,
// never patches a claim (PVC), and never reports an object as absent after a failed read.
//
// # The ordinary path
//
// An object gets from the API server to a controller through these files:
//
//  1. config.go locates the API server, and clients.go builds a client for each purpose.
//  2. informers.go assembles the caches, and waits until they are in sync.
//  3. cache.go is one of those caches: an informer that remembers why its watch fails.
//  4. listwatch.go fills it, and plainlist.go does that faster for a central sidecar.
//  5. trim.go shrinks each object before it is stored.
//  6. read.go returns the stored objects as API objects, by name or through the indexes of index.go.
//     insideindex.go finds the PVs that are inside a volume.
//
// # Single requests
//
//   - update.go updates a claim or a snapshot, and finalizers.go changes the finalizer of a PV.
//   - list.go lists a resource page by page, and secret.go reads a Secret.
//   - access.go remembers which verbs RBAC refuses, and account.go recognizes a service account of
//     kube-system.
//   - owner.go finds the owner of the capacity objects, and discovery.go asks whether a kind is served.
//   - attributesclass.go reads a VolumeAttributesClass in the version that the API server serves.
//
// # How requests are sent
//
//   - writelimit.go limits concurrent writes, and lowers that limit after a 429.
//   - priority.go lets a late renewal of the leader lease go first, and claims go before events.
//   - fallback.go diverts the requests for operation Leases if their own connection fails.
//   - http2.go sizes the buffers of a connection, and closes one that has gone silent.
//   - watchtransport.go lets a watch resume after its connection is closed.
//   - decode.go has the codecs that read the responses, and grants.go the client for ReferenceGrants.
//   - serverclock.go follows the API server's clock through the responses.
//
// # When a cache can be trusted
//
//   - outage.go resumes a watch after an outage of the API server.
//   - await.go waits for the end of an outage, so that an informer's backoff doesn't grow.
//   - ahead.go notices a cache that is ahead of the API server, as after a restore of etcd.
//   - catchup.go tells a new leader when a cache has its predecessor's writes, and bookmark.go finds
//     that out sooner.
//   - recent.go shows on request that the caches are recent, and recentcheck.go checks one of them.
//     Like bookmark.go, it gets the latest changes through package replay.
//
// # Special queries
//
//   - pending.go finds the claims that are not Bound, and the PVs of earlier claims of their names.
//   - history.go returns the versions of the caches, for the records of operations.
//   - pvofclaim.go finds a PV by its claim, and drivernodes.go lists the nodes that run the driver.
//   - preload.go fills a cache from a list that a command has already read.
//
// # Saving memory
//
//   - storedclaim.go, storedpv.go and storedattachment.go choose the form in which each kind is stored.
//   - shortclaim.go is the form of a claim that is bound or has another driver, and boundpv.go that of
//     a PV that is simply in use. pvtemplate.go has what similar PVs share.
//   - foreignpv.go is the form of another driver's PV, and staticnfspv.go that of a static NFS volume,
//     which may use a directory of this driver.
//   - compact.go is the part that all those forms have, and packed.go keeps their strings.
//   - intern.go lets stored objects share equal values.
//   - listreader.go trims the objects of a list as they arrive, and listitem.go decodes each one.
//   - nodescope.go limits the caches to what one node needs, with the filter of filter.go.
//   - selection.go lets the API server leave out the PVs of other nodes.
package cluster

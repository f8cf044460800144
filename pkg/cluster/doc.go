// Package cluster accesses the API server: rate-limited clients, informer caches with trimmed objects, updates that
// retry on conflict, finalizers, access reviews, the owner of the capacity objects, and discovery.
// It takes a rest.Config and the driver's name. Objects from its caches are read-only.
// It never writes an object from a cache, never patches a claim and never reports an object as absent after a failed
// read.
//
// # Files
//
//   - Clients: config.go and clients.go build them. priority.go, writelimit.go, fallback.go and
//     watchtransport.go shape their requests, and decode.go reads the responses.
//   - Single requests: update.go, finalizers.go, list.go, secret.go, access.go, account.go, owner.go
//     and discovery.go.
//   - Caches: cache.go is one informer, which listwatch.go, listreader.go and listitem.go fill. outage.go
//     and ahead.go recover from an outage or a restore of the API server, and catchup.go and bookmark.go
//     tell a new leader when it can trust the cache.
//   - Informers: informers.go assembles the caches. read.go, index.go, pending.go and pvofclaim.go query
//     them, and nodescope.go and filter.go limit them to one node. drivernodes.go lists a driver's nodes.
//   - Stored forms: trim.go and intern.go shrink objects to the types in stored*.go, shortclaim.go,
//     boundpv.go and foreignpv.go.
//
// Access and PVFinalizers are here, not in packages of their own, because released signatures name these types.
package cluster

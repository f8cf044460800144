// Package fakeapi is the API server of unit tests. It runs in the goroutine of its caller, so it works with synctest.
//
// It adds to the fake clientset of client-go what the safety of a controller rests on: resource versions, UIDs,
// preconditions and finalizers, also in JSON, merge and strategic merge patches. It has no defaults, admission or
// server-side apply, does not keep the status apart, and lets a new object bring its UID and timestamps.
// For those, and for the controllers of Kubernetes, use test/util/cluster.
//
// Transport serves the same store over HTTP, for tests that run the real clients, and its Handler for those that run
// the plugin.
//
//   - server.go has the fake clients, store.go their objects, and rules.go what a write must obey.
//   - transport.go answers HTTP requests, which request.go parses. encoding.go writes the responses.
//   - watch.go serves watches from the writes that history.go keeps.
//   - handler.go serves a Transport on a socket.
package fakeapi

// Package e2e tests the whole program: the built binary runs as a process with its own service account and the
// shipped RBAC rules, on a real control plane, with claims and pods as users create them.
//
// # Adding a test
//
// Copy TestProvisionAndDeleteVolume and its imports from volume_test.go into a file of your topic,
// which may be a new one. In short:
//
//	t.Parallel()
//	w := newWorld(t)                                // a namespace and a driver of its own
//	sidecar.Start(t, w.Options("--timeout=1m"))     // the binary, with any further flags
//	class := w.Class(t, fixture.Class("fast"))      // the class gets a unique name
//	w.Claim(t, fixture.Claim("data").Class(class))
//	claim, pv := w.Bound(t, "data")                 // waits for the binding
//	message := w.Event(t, "data", "Provisioning")   // waits for an event with that reason
//	w.DeleteClaim(t, "data")
//	w.Empty(t)                                      // waits until no PV and no volume is left
//
// The packages sidecar and fixture are in test/util. w.Driver is from test/memdriver:
//
//	w.Driver.Add(memdriver.Rule{Method: "CreateVolume", Times: 1, Code: codes.Internal, Message: "broken"})
//	calls := w.Driver.Calls("CreateVolume")
//
// test/README.md has the rules, and the command that runs a single test.
//
// # Helpers
//
// Most helpers are methods of environment, which is a World with a sidecar. To use them, begin with
// s := withDriver(t, memdriver.Config{}) and s.startInPod() instead of newWorld and sidecar.Start.
// A helper that few files use stays beside its tests, and the others are in these files:
//
//   - helpers_environment_test.go creates environments, and starts and stops sidecars.
//   - helpers_objects_test.go creates and changes objects, and waits for them.
//   - helpers_files_test.go writes files into volumes, and checks that they survive.
//   - helpers_commands_test.go runs the plugin's commands.
//   - helpers_original_test.go runs external-provisioner, or the library that plays it.
//   - helpers_webhooks_test.go serves admission webhooks.
//   - helpers_rights_test.go creates accounts with some of the shipped permissions.
//
// # Topics
//
// The names of the files begin with these words:
//
//	Provisioning                volume, names, metadata, attributes, deadlines
//	Clones and restores         cloneprotect, concurrency, placement, unusable
//	Crashes and failed calls    stories, outage, habits (of real drivers), reports (of leaks), outdated (records)
//	Deletion and its delay      guards, delay, shield, clock, rebind, latedeletion (beside a troubled API server)
//	Shared or reused storage    directories, twins, older, leftover, reusedstorage
//	Capacity, node deployment   capacity, labelfilter, nodecaches, nodecleanup
//	Start, stop and flags       start, stop, flags, optional, embed
//	Leader election             leader, lease, standby, hosted
//	Faults of the API server    controlplane, firstlist, proxies, stuckwatch, restore (of etcd)
//	Events, metrics, traces     event, quiet, metrics, traces
//	Manifests and permissions   install, examples, readme, rbac, swap (of a chart's image)
//	Suggested commands          advice (pasted at once, twice and late)
//	What others can write       tenant (text, workloads and Leases that try to mislead the plugin)
//	Earlier releases            upgrade
//	Commands                    audit, check, explain, operations, status, undelete, agree (with each other)
package e2e

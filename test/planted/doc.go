// Command planted tests the tests. It plants faults in the sidecar one at a time, and names for each the first test that
// fails. It exits with 1 if all tests miss a fault, and if a fault cannot be planted. Its arguments choose faults by
// name. Run it in the root of the repository, as `make test-planted` does.
//
// The faults exist only in an overlay of the sources, so the product has no switch for them. One build has them all, and
// an environment variable turns one on.
//
// main.go chooses the faults, overlay.go plants them, and run.go runs the tests. The other files list the faults:
//
//   - faults.go has those of crash safety, rebinding and undelete, and core.go those of the other features.
//   - wiring.go has those of the wiring, and plugin.go those of the kubectl plugin.
//   - proof.go has those that make undelete call data safe without proof, or mishandle the shield.
//   - labelfilter.go and secretcache.go have those of one flag each.
//   - inside.go has those that erase a PV inside a volume, or keep a volume for the wrong PV.
//   - keeping_operations.go has those that erase an unfinished volume, or reveal or lose its password.
//   - shield_sidecar.go has those that write the shield or its proof at the wrong time.
//   - recent.go and troubledserver.go have those that misread a troubled API server.
package main

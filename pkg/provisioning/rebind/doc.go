// Package rebind decides whether a recreated PersistentVolumeClaim gets the volume of the earlier
// claim with the same namespace and name, instead of a new volume. The provisioner acts on that
// decision, the deleter keeps each volume that a claim may get, and the diagnostic commands show
// both. The package does no I/O.
//
// docs/design/rebinding.md has the rules and their reasons.
//
// # The ordinary path
//
//  1. annotations.go reads whether the class asks for rebinding, and whether the claim or a volume opts
//     out.
//  2. claim.go answers questions about a claim alone, such as whether it waits for a volume.
//  3. decide.go makes the Decision.
//  4. reasons.go says why an earlier volume is passed over, and fit.go why Kubernetes would not bind
//     it.
//  5. patch.go builds the patches, such as the one that gives the volume to the claim.
//
// # Other files
//
//   - wait.go and outdated.go tell when the caches are enough, so that nothing is read from the API
//     server.
//   - kept.go finds the earlier volumes that still have their data when the claim gets another one.
//   - messages.go has the messages for users.
package rebind

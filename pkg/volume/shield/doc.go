// Package shield keeps external-provisioner from erasing a volume that waits for its delete delay, as it
// would after a rollback. It does no I/O. docs/design/shield.md has the rules and their reasons.
//
// The shield is a prefix on the provisioned-by annotation of a PersistentVolume (PV), which makes
// external-provisioner take the PV for somebody else's. It prevents deletions from then on, but says
// nothing about the past. The proof is the annotation intact. It says that no deletion came before the shield.
//
//   - provisioner.go is the only file of the program that reads provisioned-by, so that no other
//     mistakes the prefix for the name of a provisioner.
//   - shield.go says which PVs need the shield, and what adding or removing it changes.
package shield

// Package history finds out whether a PersistentVolume that is missing now has existed since the record
// of its operation was written. A record can be outdated, for example after a rollback or a restore of
// Leases. If the PersistentVolume has existed, a user may have retained its volume, and the cleanup of
// the operation would erase it. docs/design/operations.md has the rules and their reasons.
//
//   - reader.go asks the API server.
//   - inquirer.go does that in the background, and retries it.
package history

// Package operations implements the operations command. An operation is all CreateVolume calls for
// one PVC, and the sidecar keeps a record of it in a Lease. The command lists those records, or asks
// the sidecar to forget an operation, that is, to end it without finishing it.
//
//   - command.go defines the flags, finds the records, and starts the listing or the forgetting.
//   - list.go builds the list of operations, and failures.go finds the last failure of each.
//   - output.go defines the JSON output, and prints the table.
//   - forget.go implements "operations forget".
package operations

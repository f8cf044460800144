// Package status is the command status: one screen about all drivers of a cluster. It reads a snapshot with a few lists,
// and judges that. Package follow adds the lists that only some problems need.
package status

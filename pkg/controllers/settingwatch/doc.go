// Package settingwatch records a Warning event on each StorageClass and pending claim of the driver
// that has a misspelled, misplaced or invalid setting for the sidecar, such as an annotation. It
// reads only caches, and does not affect what the other controllers do.
package settingwatch

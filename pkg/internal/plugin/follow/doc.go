// Package follow reads the objects between a PVC and the application that needs it, which package
// waits judges. It lists each kind at most once, and only when a judgment needs it.
package follow

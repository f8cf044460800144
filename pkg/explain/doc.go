// Package explain returns what the controllers would do now for a PVC or a PersistentVolume, and
// why. It runs the checks of the controllers and writes nothing. Reading and judging alternate,
// because pods, nodes and events are listed only when a judgment needs them.
package explain

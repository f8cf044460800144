// Package directory knows how drivers for shared file systems choose the directory of a volume. With these drivers,
// volumes with different handles can have the same data. The package does no I/O.
package directory

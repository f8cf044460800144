// Command bench measures the cost of a volume with csi-provisioner in clusters of growing size. It runs the built
// binary with a real control plane and an in-memory driver.
//
// It reports volumes per second, the time until a claim has its PersistentVolume, CPU time, memory, and API requests by
// verb and resource, as a table, a JSON file and an SVG plot. It has no pass or fail criteria.
//
// With -waits it measures how long claims wait in a burst, beside other tenants, and when a backend fails, and
// what such an outage costs the control plane. The scenarios whose names begin with "large" measure memory and
// recovery in a large cluster.
package main

// Command bench measures the cost of a volume with csi-provisioner in clusters of growing size. It runs the built
// binary with a real control plane and an in-memory driver.
//
// It reports volumes per second, the time until a claim has its PersistentVolume, CPU time, memory, and API requests by
// verb and resource, as a table, a JSON file and an SVG plot. It has no pass or fail criteria.
//
// With -waits it measures how long claims wait in a burst, beside other tenants, and when a backend fails, and
// what such an outage costs the control plane. The scenarios whose names begin with "large" measure memory and
// recovery in a large cluster.
//
// # Files
//
// A run passes these files in order:
//
//  1. main.go reads the flags. sweep.go runs the growing sizes, and waits.go the scenarios of -waits.
//  2. world.go starts the control plane, which own.go and copies.go fill with objects.
//     realistic.go makes those differ as in real clusters.
//  3. turns.go lets the compared programs take turns. stage.go is one turn, and subject.go its program.
//     pagecache.go first puts their executables into the same state.
//  4. measure.go measures the cost of a volume.
//  5. report.go writes the tables and the JSON file, and plot.go the plot.
//
// The scenarios are grouped by topic:
//
//   - scenarios.go lists them, and has the bursts and backlogs.
//   - outage.go fails the storage system, apioutage.go the API server, and slowetcd.go delays etcd.
//   - directories.go reuses directories, and rebind.go recreates claims.
//   - large.go has the large clusters, and phases.go what happens to the program in them.
//   - labelfilter.go starts the sidecar of one node, with and without the label filter.
//
// The other files are instruments:
//
//   - proxy.go counts API requests, by the kinds of operation.go. upstreams.go has its connections.
//   - watcher.go watches all PersistentVolumes, and probe.go polls for a single one.
//   - meters.go reads the counters of an outage, and events.go times the first warnings.
package main

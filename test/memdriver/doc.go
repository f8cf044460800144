// Package memdriver is an in-memory CSI driver for tests and the demo. It serves a Unix socket.
//
// Rules make it slow, make calls fail or change responses. The driver records all calls, without the values of secrets.
// Habits imitate what some real drivers do.
// By default, volumes have no content, and the driver writes nothing to disk except its socket and the target
// directories of NodePublishVolume. With Config.Dir, volumes are directories and loop devices that pods can use.
package memdriver

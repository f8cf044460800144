// Package memdriver is an in-memory CSI driver for tests and the demo. It serves a Unix socket.
//
// Rules make it slow, make calls fail or change responses. The driver records all calls, without the values of secrets.
// Habits imitate what some real drivers do.
// By default, volumes have no content, and the driver writes nothing to disk except its socket and the target
// directories of NodePublishVolume. With Config.Dir, volumes are directories and loop devices that pods can use.
//
// # Files
//
// A call passes these files in order:
//
//  1. driver.go serves the socket, with the settings of config.go.
//  2. intercept.go records the call (call.go), and applies the rules (rule.go) and habits (habits.go).
//  3. identity.go, controller.go and controller_more.go implement the services.
//  4. store.go holds the volumes and snapshots, and state.go saves them across restarts.
//
// The other files are for volumes with content:
//
//   - content.go manages the content on disk, and files.go lets a test read and write it.
//   - directory.go imitates drivers whose volumes are named directories.
//   - node.go is the node service, and registration.go registers it with kubelet.
//   - mount_linux.go creates mounts and loop devices, which mount_other.go doesn't support.
package memdriver

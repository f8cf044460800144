// Package app is the program csi-provisioner, and the package with which a CSI driver embeds it.
//
// The Go API of this module is this package, the fields of the types in its options, and
// process.ServiceAccountDir; every other name can change in any release.
//
// # Embedding
//
// Get the defaults from [NewOptions], change fields of the [Options] or let [Options.AddFlags] offer
// them as flags, and call [Run]:
//
//	options := app.NewOptions(app.ReadEnvironment(os.Getenv, process.ServiceAccountDir))
//	options.Connection.CSIAddress = "/csi/csi.sock"
//	options.Election.Enabled = true
//	err := app.Run(ctx, options)
//
// Run validates the options, logs to the logger of ctx, and stops gracefully when ctx ends. If it
// returns an error, such as a lost Lease, exit with a nonzero status. Signals, the log format, gRPC's
// log and the Go runtime stay yours. [Main] sets those too, and runs the whole command line with the
// diagnostic commands.
//
// The driver is still called through its Unix socket. Run waits for it to appear, and needs it until
// it returns, so stop the driver's server last. Several sidecars may run in one process, for
// different drivers.
//
// The pod needs what the sidecar's container would: the permissions in deploy/kubernetes, and
// the variables NODE_NAME for node deployment, and POD_NAME and NAMESPACE for storage capacity.
//
// Build with -tags=grpcnotrace. Without it gRPC imports html/template, and the binary is much larger.
//
// # Reading the code
//
// Start at wire in run.go, which connects the driver, informers, controllers and leader election.
//
//   - What wire calls: sidecar.go makes the clients and connects to the driver, controllers.go builds
//     the controllers, and election.go starts them once this process leads. node.go adds node
//     deployment.
//   - What an embedding program sets: options.go and optiongroups.go.
//   - What only Main does: command.go parses the command line, help.go prints the flags, program.go
//     sets up the process, and runtime.go tunes the Go runtime.
package app

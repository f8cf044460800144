// Package options reads and checks a sidecar's flags and environment, and derives the configuration of
// its parts. The diagnostic commands share it, so that they read arguments just as the sidecar does.
//
// # The ordinary path
//
//  1. environment.go reads the variables and the files of the service account.
//  2. options.go declares the Options, adds their flags, and validates them.
//  3. findings.go collects the errors and warnings of that validation.
//  4. settings.go derives the configuration of each part of the sidecar.
//
// # The groups of flags
//
// Each group declares and validates its flags, and is a section of the help: connection.go,
// provisioning.go, work.go (workers, timeouts and retries), capacity.go, node.go, election.go, and
// diagnostics.go (HTTP and traces).
//
// # Parsing
//
//   - values.go has the types of flag values, such as a duration with days.
//   - gates.go resolves --feature-gates.
//   - arguments.go drops stray arguments, and gives hints for flags that don't exist.
//   - straybool.go refuses "true" or "false" after a boolean flag without "=".
//   - sidecar.go reads the options of a sidecar in another process, for the diagnostic commands.
//
// # Parts that settings.go configures
//
//   - migration.go translates the objects of in-tree plugins.
//   - leases.go has the client for the Leases that record CreateVolume operations.
package options

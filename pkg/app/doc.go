// Package app is the program csi-provisioner: its commands and flags, and how its parts are put together.
//
// Its layers are, from the top:
//   - the command line: command.go
//   - the commands that only print an answer: explain_*.go, check.go, audit*.go, operations*.go, query.go
//   - the sidecar: program.go, run.go
//   - its components: sidecar.go, caches.go, controllers.go, node.go, election.go
//   - the options: settings.go derives values from them; options.go joins the groups in options_*.go
package app

// Package driver is the gRPC connection to the CSI driver. It waits until the driver is ready,
// reads its identity (its name and capabilities), sends CSI calls with metrics, and reconnects
// after the driver has restarted. It never repeats a call, and sends none to a restarted driver
// before it has checked that the identity is unchanged. Secrets are removed from logs and errors.
//
// csi-lib-utils can't keep the last two promises. Its connection lets gRPC reconnect by itself, or
// not at all, so nothing can compare the identity first. Its protosanitizer strips the fields that
// are marked as secret, but not a secret that the driver quotes in an error or in another field.
//
// # The ordinary path
//
//  1. driver.go declares the Driver and its Config.
//  2. connect.go waits until the driver is ready, and reads its name and capabilities (identity.go).
//  3. calls.go sends each CSI call, with its timeout.
//  4. exchange.go records what a call has sent and received. That shows whether a failed call was
//     never sent, ended without a response, or was answered with an error by the driver.
//
// # When the driver is unavailable
//
//   - link.go is the connection to one process of the driver, and notices its loss.
//   - supervise.go reconnects, and holds back the work meanwhile.
//   - wait.go logs why the sidecar is still waiting.
//   - mount.go detects that the socket's directory was removed on the host.
//
// # Around each call
//
//   - redact.go logs the call, and removes secrets from the log and from errors.
//   - metrics.go measures it.
//   - codec.go encodes and decodes its messages.
package driver

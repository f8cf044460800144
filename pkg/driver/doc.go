// Package driver is the gRPC connection to the CSI driver. It waits until the driver is ready, reads its identity,
// sends CSI calls with metrics, and connects again after the driver has restarted. It never repeats a call, and sends
// none to a restarted driver whose identity it has not compared. Secrets are removed from logs and errors.
//
// Two of these promises need more than csi-lib-utils has. Its connection lets gRPC reconnect by itself, or not at all,
// so that nothing can compare the identity first. Its protosanitizer strips the fields that are marked as secret, but
// not a secret that the driver quotes in an error or in another field.
package driver

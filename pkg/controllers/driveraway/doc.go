// Package driveraway records Warning events on waiting PersistentVolumeClaims while the CSI driver
// is not connected. These claims would otherwise have no event from the sidecar, because
// provisioning does not begin until the driver is connected.
package driveraway

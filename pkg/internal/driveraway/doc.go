// Package driveraway records events on claims while the CSI driver is not connected. Without them these claims would have no event, because
// their provisioning does not begin before the driver is connected.
package driveraway

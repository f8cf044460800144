package retention

import (
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/volume/shield"
)

// Program is a provisioning sidecar that can serve a driver.
type Program int

// The programs. The zero value means that neither is confirmed.
const (
	UnknownProgram Program = iota
	// CSIProvisioner is this program.
	CSIProvisioner
	// ExternalProvisioner is the original. It neither delays deletions, nor rebinds or spares volumes.
	ExternalProvisioner
)

// Serving is what a command can see of the sidecar that serves a driver. Each prediction takes it, and
// applies it itself. The zero value confirms nothing.
type Serving struct {
	Program Program
	// HasRival reports that a process claims to be csi-provisioner, but another Lease or sidecar
	// contradicts that. Program is then unknown, or ExternalProvisioner.
	HasRival bool
	// DelayFlag is the value of --delete-delay that is in force, or nil if it is unknown.
	DelayFlag *time.Duration
}

// IsOurs reports whether csi-provisioner is confirmed to serve the driver.
func (s Serving) IsOurs() bool { return s.Program == CSIProvisioner }

// IsOriginal reports whether external-provisioner is confirmed to serve the driver.
func (s Serving) IsOriginal() bool { return s.Program == ExternalProvisioner }

// Overlooks reports whether external-provisioner serves the driver, and the shield hides the PV from it.
func (s Serving) Overlooks(pv *corev1.PersistentVolume) bool { return s.IsOriginal() && shield.Has(pv) }

// OursUnlessOriginal returns s with an unknown program taken for csi-provisioner.
func (s Serving) OursUnlessOriginal() Serving {
	if !s.IsOriginal() {
		s.Program = CSIProvisioner
	}
	return s
}

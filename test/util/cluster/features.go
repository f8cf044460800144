package cluster

import (
	"fmt"
	"testing"

	"k8s.io/apimachinery/pkg/util/version"
)

// Feature is something that older versions of Kubernetes lack. It is known by its version and not by discovery, so that
// a test fails if a control plane that should have the feature doesn't.
type Feature struct {
	// Name is used in the reason of a skip.
	Name string
	// Since is the first minor version that has the feature by default, such as "1.34".
	Since string
}

// The features that tests need.
var (
	AdmissionPolicies = Feature{Name: "ValidatingAdmissionPolicy", Since: "1.30"}
	AttributesClasses = Feature{Name: "VolumeAttributesClass", Since: "1.34"}
	// StaticDeletion is part of the gate HonorPVReclaimPolicy. Without it, kube-controller-manager sets a released
	// PersistentVolume that names no provisioner to Failed.
	StaticDeletion = Feature{Name: "The deletion of static CSI volumes", Since: "1.31"}
)

// Has reports whether the control plane has the feature.
func (c *Cluster) Has(f Feature) bool { return c.version.AtLeast(version.MustParseGeneric(f.Since)) }

// Require skips the test if the control plane lacks the feature. `make test-versions` lists these skips.
func (c *Cluster) Require(tb testing.TB, f Feature) {
	tb.Helper()
	if !c.Has(f) {
		tb.Skipf("%s needs Kubernetes %s: run `make test-versions`", f.Name, f.Since)
	}
}

func (c *Cluster) readVersion() (*version.Version, error) {
	info, err := c.clientset.Discovery().ServerVersion()
	if err != nil {
		return nil, fmt.Errorf("ask for the version of Kubernetes: %w", err)
	}
	return version.ParseGeneric(info.GitVersion)
}

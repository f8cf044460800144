package undo

// The deletion of a PersistentVolume can't be canceled, so the undelete command rescues a
// Terminating one by recreating it. It does that only if it knows all the finalizers on the object.

import (
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
)

// FinalizerPVInUse is the finalizer with which Kubernetes keeps a deleted PersistentVolume for as
// long as it is bound.
const FinalizerPVInUse = "kubernetes.io/pv-protection"

// knownFinalizers are the finalizers of Kubernetes and the sidecar that undelete can deal with.
var knownFinalizers = []string{
	FinalizerPVInUse,
	storagehelpers.PVDeletionInTreeProtectionFinalizer,
	metav1.FinalizerDeleteDependents,
	wellknown.FinalizerPV,
}

// IsAttacherFinalizer reports whether the finalizer belongs to an external-attacher.
func IsAttacherFinalizer(name string) bool { return strings.HasPrefix(name, "external-attacher/") }

// UnknownFinalizers returns the finalizers that keep undelete from recreating a Terminating
// PersistentVolume. The result is empty if no finalizer is in the way.
func UnknownFinalizers(pv *corev1.PersistentVolume) []string {
	return slices.DeleteFunc(slices.Clone(pv.Finalizers), isKnownFinalizer)
}

func isKnownFinalizer(name string) bool {
	return slices.Contains(knownFinalizers, name) || IsAttacherFinalizer(name)
}

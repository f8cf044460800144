package undo

import (
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// FinalizerPVInUse is the finalizer with which Kubernetes keeps a deleted PersistentVolume while it is bound.
const FinalizerPVInUse = "kubernetes.io/pv-protection"

// IsAttacherFinalizer reports whether the finalizer is that of an external-attacher.
func IsAttacherFinalizer(name string) bool { return strings.HasPrefix(name, "external-attacher/") }

// UnknownFinalizers returns those that keep undelete from recreating a Terminating PersistentVolume.
func UnknownFinalizers(pv *corev1.PersistentVolume) []string {
	known := []string{FinalizerPVInUse, storagehelpers.PVDeletionInTreeProtectionFinalizer, metav1.FinalizerDeleteDependents, wellknown.FinalizerPV}
	return slices.DeleteFunc(slices.Clone(pv.Finalizers), func(name string) bool { return slices.Contains(known, name) || IsAttacherFinalizer(name) })
}

package waits

import (
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// FailedHandOver reports whether kube-controller-manager says that it cannot hand a claim over to its provisioner, most
// often because the claim came before its class. The event has the reason that sidecars use, and outlives its cause.
func FailedHandOver(event *corev1.Event) bool {
	return event.Source.Component == componentPVController && event.Reason == "ProvisioningFailed"
}

const componentPVController = "persistentvolume-controller"

// AwaitsHandOver reports whether kube-controller-manager has the next step, so that a FailedHandOver may still hold.
// class is nil if it is missing or unknown.
func AwaitsHandOver(claim *corev1.PersistentVolumeClaim, class *storagev1.StorageClass) bool {
	switch provisioner := volume.Provisioner(claim); {
	case provisioner == "":
		return class == nil || !provisioning.WaitsForConsumer(class) || volume.SelectedNode(claim) != ""
	case strings.HasPrefix(provisioner, "kubernetes.io/"): // it runs in-tree plugins itself
		return claim.Annotations[wellknown.AnnMigratedTo] == ""
	}
	return false
}

// Overtaken reports whether kube-controller-manager has gone on with a claim since its FailedHandOver. It is for readers
// that have all events of the claim, and cannot see whether its class exists.
func Overtaken(failed *corev1.Event, all []corev1.Event) bool {
	return slices.ContainsFunc(all, func(e corev1.Event) bool {
		return e.Source.Component == componentPVController && e.Type == corev1.EventTypeNormal &&
			!e.LastTimestamp.Before(&failed.LastTimestamp)
	})
}

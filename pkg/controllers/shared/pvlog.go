package shared

import (
	"context"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/klog/v2"
)

// This file names a volume in the log. Once its PV is gone, only the log says whose volume was
// deleted or kept.

// LogContext returns a context whose logger names the PVC, the PV and the volume's handle.
func LogContext(ctx context.Context, pv *corev1.PersistentVolume, handle string) context.Context {
	var claim klog.ObjectRef
	if ref := pv.Spec.ClaimRef; ref != nil {
		claim = klog.KRef(ref.Namespace, ref.Name)
	}
	logger := klog.LoggerWithValues(klog.FromContext(ctx), "PVC", claim, "PV", klog.KObj(pv), "volumeHandle", handle)
	return klog.NewContext(ctx, logger)
}

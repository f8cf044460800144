// Package pvlog names a volume in the log. Once its PV is gone, only the log says whose volume was
// deleted or kept.
package pvlog

import (
	"context"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/klog/v2"
)

// NewContext returns a context whose logger names the PVC, the PV and the volume's handle.
func NewContext(ctx context.Context, pv *corev1.PersistentVolume, handle string) context.Context {
	var claim klog.ObjectRef
	if ref := pv.Spec.ClaimRef; ref != nil {
		claim = klog.KRef(ref.Namespace, ref.Name)
	}
	logger := klog.LoggerWithValues(klog.FromContext(ctx), "PVC", claim, "PV", klog.KObj(pv), "volumeHandle", handle)
	return klog.NewContext(ctx, logger)
}

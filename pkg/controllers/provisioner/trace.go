package provisioner

import (
	"context"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/trace"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// The names of spans.
const (
	spanProvision = "provision" // an attempt to create the volume
	spanPlan      = "plan"      // the reads and decisions of an attempt
	spanSave      = "save"      // a retry to save the PersistentVolume
)

// claimSpan starts a span in the trace of the claim. The span is nil without tracing.
func (c *Controller) claimSpan(ctx context.Context, name string, claim *corev1.PersistentVolumeClaim) (context.Context, *trace.Span) {
	if c.cfg.Tracer == nil {
		return ctx, nil
	}
	pvName, _ := c.settings.VolumeName(claim.UID)
	return c.cfg.Tracer.Start(ctx, name, trace.Subject{
		UID: string(claim.UID), Namespace: claim.Namespace, Claim: claim.Name, PV: pvName, Class: volume.ClassName(claim),
		Driver: c.settings.Driver,
	})
}

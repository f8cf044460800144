package provisioner

import (
	"context"

	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/trace"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

func withClaim(ctx context.Context, claim klog.ObjectRef) context.Context {
	return klog.NewContext(ctx, klog.LoggerWithValues(klog.FromContext(ctx), "PVC", claim))
}

// volumeLogger returns the logger for a line about what happens to a volume. ctx names the claim. Once
// the PersistentVolume is gone, only these lines tell whose volume it was. handle is empty if unknown.
func volumeLogger(ctx context.Context, pvName, handle string) klog.Logger {
	return klog.LoggerWithValues(klog.FromContext(ctx), "PV", klog.KRef("", pvName), "volumeHandle", handle)
}

// The names of spans.
const (
	spanProvision = "provision" // an attempt to create the volume
	spanPlan      = "plan"      // the reads and decisions of an attempt
	spanSave      = "save"      // a retry to save the PersistentVolume
)

// claimSpan starts a span in the trace of the claim. The span is nil without tracing.
func (c *Controller) claimSpan(ctx context.Context, name string, p *pass) (context.Context, *trace.Span) {
	if c.tracer == nil {
		return ctx, nil
	}
	claim := p.claim
	pvName, _ := c.settings.ClaimVolumeName(claim)
	if plan := p.operation().Plan; plan != nil {
		pvName = plan.VolumeName() // the flags may have changed since
	}
	return c.tracer.Start(ctx, name, trace.Subject{
		UID: string(claim.UID), Namespace: claim.Namespace, Claim: claim.Name, PV: pvName, Class: volume.ClassName(claim),
		Driver: c.settings.Driver,
	})
}

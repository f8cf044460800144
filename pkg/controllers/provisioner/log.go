package provisioner

import (
	"context"

	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/process/trace"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// withClaim returns a context whose logger adds the name of the PVC to each line.
func withClaim(ctx context.Context, claim klog.ObjectRef) context.Context {
	return klog.NewContext(ctx, klog.LoggerWithValues(klog.FromContext(ctx), "PVC", claim))
}

// volumeLogger returns the logger for lines about what happens to a volume. Once the
// PersistentVolume is gone, only these lines tell whose volume it was, so ctx should come from
// withClaim. handle is empty if it is unknown.
func volumeLogger(ctx context.Context, pvName, handle string) klog.Logger {
	return klog.LoggerWithValues(klog.FromContext(ctx), "PV", klog.KRef("", pvName), "volumeHandle", handle)
}

// These are the names of the tracing spans.
const (
	// spanProvision covers an attempt to create the volume.
	spanProvision = "provision"
	// spanPlan covers the reads and decisions of an attempt.
	spanPlan = "plan"
	// spanSave covers a retry to save the PersistentVolume.
	spanSave = "save"
)

// claimSpan starts a span in the trace of the claim. The span is nil if tracing is disabled.
func (c *Controller) claimSpan(ctx context.Context, name string, p *pass) (context.Context, *trace.Span) {
	if c.tracer == nil {
		return ctx, nil
	}

	claim := p.claim
	pvName, _ := c.settings.ClaimVolumeName(claim)
	if plan := p.operation().Plan; plan != nil {
		pvName = plan.VolumeName() // An operation keeps its volume name even if the flags change.
	}

	return c.tracer.Start(ctx, name, trace.Subject{
		UID:       string(claim.UID),
		Namespace: claim.Namespace,
		Claim:     claim.Name,
		PV:        pvName,
		Class:     volume.ClassName(claim),
		Driver:    c.settings.Driver,
	})
}

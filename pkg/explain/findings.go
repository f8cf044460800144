package explain

import (
	"context"
	"slices"

	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/follow"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// follow returns the objects around the PVCs of a namespace.
func (x *Explainer) follow(ctx context.Context, namespace string) *waits.Cluster {
	r := x.followed
	if r == nil {
		r = follow.New(ctx, x.Reader.Client, namespace)
	}
	r.Now = x.clock.Now()
	return &r.Cluster
}

// decisiveChecks are those that can make a bound PVC blocked, by the reason of the wait.
var decisiveChecks = map[string]provisioning.Check{
	waits.ReasonVolumesConflict:      {Type: "VolumesCompatible", Statement: "a node can reach all volumes of each pod that uses the PVC"},
	waits.ReasonNoNodeForVolume:      {Type: "VolumeReachable", Statement: "each pod that uses the PVC selects a node that can reach the volume"},
	waits.ReasonNamespaceTerminating: {Type: "NamespaceActive", Statement: "the PVC's namespace is not being deleted"},
}

// observeBound adds what is wrong although the PVC is bound.
func (x *Explainer) observeBound(e *ClaimExplanation, c *waits.Cluster) {
	if e.observeConflicts(c) {
		return
	}
	findings, err := c.OfBound(e.Claim)
	if err != nil {
		e.addUnknown(provisioning.Check{Type: "PodsStarted", Statement: "the pods that use the PVC have started"}, waits.Unreadable("list pods", err))
	}
	if x.listedClaims == nil { // For all PVCs, that would keep every healthy pod of the cluster in memory.
		findings = slices.Concat(findings, c.OfEarlierMount(e.Claim), c.OfUnmounted(e.Claim))
	}
	if len(findings) == 0 {
		return
	}

	first := findings[0]
	e.Cause = first.Cause
	e.boundBut = true
	e.wait = first.Wait
	if first.Reason != "" && first.Stuck(c.Now) {
		e.block(first.Wait)
	}
	if !x.callerDescribesDeletion {
		e.warnIfDeleted()
	}

	// Hundreds of pods can share a PVC, and most often they share their problem too.
	told := sets.New(waits.Pattern(first.Cause, first.Names()))
	var alike []string
	for _, f := range findings[1:] {
		if pattern := waits.Pattern(f.Cause, f.Names()); f.Pod == nil || !told.Has(pattern) {
			told.Insert(pattern)
			e.tellf("Also, %s.", f.Cause)
		} else {
			alike = append(alike, f.Pod.Name)
		}
	}
	if len(alike) > 0 {
		e.tellf("Other pods with the same problem: %s.", waits.Enumerate(alike, ", "))
	}
}

// observeConflicts reports whether a pod of the PVC has another volume that excludes this one, and
// makes that the cause.
func (e *ClaimExplanation) observeConflicts(c *waits.Cluster) bool {
	conflicts, err := c.ConflictsOf(e.Claim)
	if len(conflicts) > 0 {
		e.block(conflicts[0].Wait)
	} else if err != nil {
		e.addUnknown(decisiveChecks[waits.ReasonVolumesConflict], waits.Unreadable("list pods and nodes", err))
	}
	return len(conflicts) > 0
}

// block makes a wait of decisiveChecks the status and the cause.
func (e *Explanation) block(w waits.Wait) {
	check := decisiveChecks[w.Reason]
	e.addObserved(check.Type, check.Statement, CheckFailed, w.Cause)
	e.wait = w
	e.adopt(w)
}

func (e *Explanation) addUnknown(check provisioning.Check, cause string) {
	e.addObserved(check.Type, check.Statement, CheckUnknown, cause)
	e.tellf("It is unknown whether %s: %s.", check.Statement, cause)
}

// leadWithNearMisses puts the PersistentVolumes that the PVC may be meant for before the cause.
func (e *ClaimExplanation) leadWithNearMisses(c *waits.Cluster) {
	w := e.wait
	w.Cause = e.Cause
	cause, note := c.WithNearMisses(e.Claim, w)
	if note != "" {
		e.tellf("%s. It may be meant for another PVC.", note)
	}
	if cause == w.Cause {
		return
	}

	e.Cause = cause
	e.hasNearMiss = true
	if e.Claim.Spec.Selector != nil {
		e.hidesFailure = true
		e.rephrase("NoSelector", e.Cause)
	}
}

package explain

import (
	"context"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"

	"github.com/csi-sidecars/external-provisioner/pkg/driver"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/diagnose/query"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/diagnose/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/lookup"
	"github.com/csi-sidecars/external-provisioner/pkg/source"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// explainLimited explains a claim by the objects of its namespace, for a user who may not read what the sidecar reads.
// refusal says so.
func (q *inquiry) explainLimited(ctx context.Context, refusal error) (query.Answer, error) {
	x := &Explainer{Reader: &lookup.Reader{Client: q.api.Core}}
	claim, err := x.readClaim(ctx, q.namespace, q.claim)
	if err != nil {
		return nil, err
	}
	f := waits.ClaimFacts{Claim: claim, ClassErr: refusal, PVErr: refusal}
	f.Sidecar = waits.Wait{Level: waits.Unknown, Cause: "no failure is recorded, and you may not see the sidecar: " +
		"ask an administrator to run \"csi-provisioner status\""}
	f.RecordsErr = refusal
	f.Pods, f.PodsErr = x.podsOf(ctx, claim)
	q.readEvents(ctx, &f)
	if claim.DeletionTimestamp != nil {
		if f.Clones, err = q.readClones(ctx, claim); err != nil {
			return nil, err
		}
	}
	e := &ClaimExplanation{Claim: claim, Explanation: Explanation{Answer: answerUnknown, LastFailure: (*Failure)(f.Failure)}}
	e.addObserved("ClusterReadable", "the objects that the sidecar reads can be read", CheckUnknown,
		"only the claim's namespace was read; all checks need the ClusterRole of explain-rights.yaml")
	e.Status, e.Cause = StatusIdle, "it is bound to PersistentVolume "+claim.Spec.VolumeName
	if waits.ClaimWaits(claim) {
		w := waits.OfClaim(f)
		e.Status, e.Cause = statusOf(w), w.Cause
	}
	e.notef("The first refusal: %v", refusal)
	report := explainReport{Driver: driver.Identity{Name: volume.Provisioner(claim)}, Claim: e}
	return report.json()
}

// statusOf returns the status of a claim whose sidecar cannot be seen.
func statusOf(w waits.Wait) Status {
	switch {
	case w.Level == waits.Unknown, w.Reason == waits.ReasonUnknown:
		return StatusUnknown
	case w.Level == waits.Failing:
		return StatusFailing
	}
	return StatusBlocked
}

// readEvents adds the last failure, and whether kube-controller-manager says that the claim waits for a pod.
func (q *inquiry) readEvents(ctx context.Context, f *waits.ClaimFacts) {
	list, err := q.api.Core.CoreV1().Events(f.Claim.Namespace).List(ctx, metav1.ListOptions{
		FieldSelector: fields.Set{"involvedObject.uid": string(f.Claim.UID)}.String(),
	})
	if f.EventsErr = err; err != nil {
		f.Sidecar = waits.Wait{} // the events are the first thing that is missing
		return
	}
	for i := range list.Items {
		switch event := &list.Items[i]; {
		case waits.FailedHandOver(event) && waits.Overtaken(event, list.Items): // outdated
		case event.Type == corev1.EventTypeWarning:
			f.Failure = f.Failure.Newer(event)
		case slices.Contains([]string{"WaitForFirstConsumer", "WaitForPodScheduled"}, event.Reason):
			f.WaitsForConsumer = true
		}
	}
}

// readClones returns the claims of the same namespace whose source is the claim.
func (q *inquiry) readClones(ctx context.Context, claim *corev1.PersistentVolumeClaim) ([]*corev1.PersistentVolumeClaim, error) {
	list, err := q.api.Core.CoreV1().PersistentVolumeClaims(claim.Namespace).List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, err
	}
	var clones []*corev1.PersistentVolumeClaim
	for i := range list.Items {
		if source.Key(&list.Items[i]) == source.ClaimKey(claim.Namespace, claim.Name) {
			clones = append(clones, &list.Items[i])
		}
	}
	return clones, nil
}

package explain

import (
	"context"
	"strings"
	"testing"

	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster/lookup"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/operations"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

func TestStatus(t *testing.T) {
	t.Parallel()
	failure := func(message string) *waits.Failure {
		return &waits.Failure{Reason: "ProvisioningFailed", Message: message}
	}
	refusal := Check{Result: CheckFailed, Cause: "too small"}
	left := &operations.Record{Lease: &coordinationv1.Lease{}, Operation: &operations.Operation{Node: "other"}}
	for name, tc := range map[string]struct {
		check   Check
		failure *waits.Failure
		record  *operations.Record
		assumed []string
		want    Status
		cause   string
	}{
		"nothing in the way":           {want: StatusInProgress},
		"a warning that is no failure": {failure: &waits.Failure{Reason: "OperationNotRecorded"}, want: StatusInProgress},
		"events cannot be listed":      {check: Check{Result: CheckUnknown, Cause: "no right"}, want: StatusUnknown, cause: "no right"},
		"assumed capabilities":         {check: Check{Type: "DriverCapable", Result: CheckPassed}, assumed: []string{"x"}, want: StatusUnknown},
		"a refusal":                    {check: refusal, want: StatusBlocked, cause: "too small"},
		"an assumed refusal":           {check: refusal, assumed: []string{"x"}, want: StatusUnknown, cause: "too small"},
		"a confirmed refusal":          {check: refusal, assumed: []string{"x"}, failure: failure("too small"), want: StatusBlocked},
		"a refuted refusal":            {check: refusal, assumed: []string{"x"}, failure: failure("full"), want: StatusFailing, cause: "full"},
		"another node left its work":   {record: left, failure: failure("full"), want: StatusBlocked, cause: "of node other"},
		"another release has spelled the command": {
			check:   Check{Result: CheckFailed, Cause: "too old: `kubectl patch as YAML`"},
			assumed: []string{"x"},
			failure: failure("too old: `kubectl patch as JSON`"),
			want:    StatusBlocked,
			cause:   "as YAML",
		},
	} {
		x := Explainer{Reader: &lookup.Reader{}, Surroundings: &Surroundings{Running: CheckPassed, Assumed: tc.assumed}}
		e := &Explanation{Answer: AnswerCreate, Checks: []Check{tc.check}, LastFailure: tc.failure}
		if tc.check.Result == CheckFailed {
			e.refuseAt(tc.check.Type, tc.check.Cause)
		}
		x.observeSidecar(e, x.sidecarHealth("", tc.record), tc.record)
		x.conclude(e)
		if e.Status != tc.want || !strings.Contains(e.Cause, tc.cause) {
			t.Errorf("%s: %s because of %q, want %s because of %q", name, e.Status, e.Cause, tc.want, tc.cause)
		}
	}
}

// The sidecar may not need the Secret at all, so an unrelated failure must not confirm the refusal.
func TestAnotherFailureDoesNotConfirmAMissingSecret(t *testing.T) {
	t.Parallel()
	x := Explainer{
		Surroundings: &Surroundings{Running: CheckPassed, Assumed: []string{"x"}},
		SecretExists: func(_ context.Context, _, name string) error {
			return apierrors.NewNotFound(corev1.Resource("secrets"), name)
		},
	}
	e := &ClaimExplanation{Plan: &provisioning.Plan{}}
	e.Plan.Secrets.Provisioner = &corev1.SecretReference{Namespace: "shop", Name: "key"}
	e.Answer = AnswerCreate
	e.LastFailure = &waits.Failure{Reason: "ProvisioningFailed", Message: "full"}

	x.observeSecret(t.Context(), e)

	if status, cause := x.statusFromChecks(&e.Explanation); status != StatusFailing {
		t.Errorf("%s because of %q, want %s", status, cause, StatusFailing)
	}
}

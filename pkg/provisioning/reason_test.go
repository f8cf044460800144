package provisioning

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/csi-sidecars/external-provisioner/pkg/base/outcome"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/topology"
)

// reasons are documented, and API.
var reasons = []FailureReason{
	"ClassMissing", "Refused", "SourceNotReady", "NoTopology", "NodeGone", "SecretNotReady", "AttributesClassNotReady", "NotRecorded",
	"InvalidRequest", "NoCapacity", "Busy", "Deadline", "DriverUnavailable", "DriverError", "BadVolume", "NotSaved",
}

func TestReasonOf(t *testing.T) {
	t.Parallel()
	for code := codes.OK + 1; code.String() != fmt.Sprintf("Code(%d)", code); code++ {
		if got := ReasonOf(outcome.With(outcome.OfCreate(status.Error(code, ""), false), status.Error(code, ""))); !slices.Contains(reasons, got) {
			t.Errorf("%s: reason %q is not documented", code, got)
		}
	}
	for want, err := range map[FailureReason]error{
		ReasonNoCapacity:  status.Error(codes.ResourceExhausted, ""),
		ReasonBusy:        status.Error(codes.Aborted, ""),
		ReasonDeadline:    status.Error(codes.DeadlineExceeded, ""),
		ReasonUnavailable: outcome.With(outcome.Unchanged, status.Error(codes.Unavailable, "")),
		ReasonInvalid:     fmt.Errorf("wrapped: %w", status.Error(codes.OutOfRange, "")),
		ReasonDriver:      errors.New("no status"),
	} {
		if got := ReasonOf(err); got != want {
			t.Errorf("%v: %s, want %s", err, got, want)
		}
	}
	if got := ReasonOf(status.Error(codes.Code(99), "unknown code")); got != ReasonDriver {
		t.Errorf("unknown code: %s", got)
	}
}

// The first reason has precedence. The text, the outcome and the gRPC status of the error remain.
func TestWithReason(t *testing.T) {
	t.Parallel()
	cause := status.Error(codes.InvalidArgument, "invalid size")
	err := WithReason(ReasonTopology, fmt.Errorf("more: %w", WithReason(ReasonNodeGone, outcome.With(outcome.Background, cause))))
	if ReasonOf(err) != ReasonNodeGone || outcome.Of(err) != outcome.Background || outcome.Code(err) != codes.InvalidArgument || !errors.Is(err, cause) {
		t.Errorf("%v: reason %s, outcome %s, code %s", err, ReasonOf(err), outcome.Of(err), outcome.Code(err))
	}
	if want := "more: " + cause.Error(); err.Error() != want {
		t.Errorf("text %q, want %q", err, want)
	}
	if WithReason(ReasonTopology, nil) != nil {
		t.Error("an error for nil")
	}
}

func TestReasonsOfMakePlan(t *testing.T) {
	t.Parallel()
	want := map[string]FailureReason{
		"the reference to the source is invalid": ReasonSource, "the grants cannot be read": ReasonSource, "the source is not granted": ReasonSource,
		"the snapshot does not exist": ReasonSource, "the topology requirement cannot be computed": ReasonTopology,
		"the VolumeAttributesClass cannot be read": ReasonAttributes, "the VolumeAttributesClass is for another driver": ReasonAttributes,
	}
	for _, f := range invalidCases() {
		s := validInput()
		f.change(s)
		_, _, err := MakePlan(s.Facts, s.Settings)
		wanted, ok := want[f.name]
		if !ok {
			wanted = ReasonRefused
		}
		if got := ReasonOf(err); got != wanted {
			t.Errorf("%s (%v): %s, want %s", f.name, err, got, wanted)
		}
	}
	for _, check := range planChecks {
		if !slices.Contains(reasons, check.reason) {
			t.Errorf("%s: reason %q is not documented", check.Type, check.reason)
		}
	}
	for _, outstanding := range []bool{false, true} {
		s := validInput()
		s.Facts.RequirementErr, s.Facts.Outstanding = fmt.Errorf("node n: %w", topology.ErrNodeGone), outstanding
		if _, _, err := MakePlan(s.Facts, s.Settings); ReasonOf(err) != ReasonNodeGone {
			t.Errorf("outstanding %v: %s", outstanding, ReasonOf(err))
		}
	}
}

package deleted

import (
	"strings"
	"testing"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/query"
)

func TestNextStepWaitsForAllVolumes(t *testing.T) {
	t.Parallel()
	var report undeleteReport
	advises := func() bool {
		var page query.Page
		report.WriteTable(&page, false)
		return strings.Contains(page.String(), "Deploy")
	}
	report.add(result{Claim: "a", Outcome: outcomeReserved, Next: "Deploy"}, nil)
	report.add(result{Claim: "b", Outcome: outcomeSkipped}, errBound)
	if !advises() || report.err() != nil {
		t.Errorf("want the next step and no error for %+v", report)
	}
	report.add(result{Claim: "c", Outcome: outcomeRefused}, severalError{})
	if advises() || report.err() == nil {
		t.Errorf("want an error and no next step for %+v", report)
	}
}

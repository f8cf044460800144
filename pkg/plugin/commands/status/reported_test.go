package status

import (
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/plugin/query"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

func (s *clusterState) warn(object types.UID, message string, age time.Duration) {
	s.addEvent(&corev1.Event{
		InvolvedObject: corev1.ObjectReference{UID: object},
		Type:           corev1.EventTypeWarning,
		Namespace:      "default",
		Reason:         "ProvisioningFailed",
		Message:        message,
		LastTimestamp:  metav1.NewTime(now.Add(-age)),
	})
}

func TestReportsAreListedOnceAndLeaveTheVerdict(t *testing.T) {
	t.Parallel()
	s := healthy()
	kept := provisioning.ReportNotice{Reason: "kept", Volume: "pvc-1", Driver: name, Text: "look"}.String()
	s.warn("pv", kept, time.Minute)
	s.warn("pod", "(combined from similar events): "+kept, time.Minute)
	s.warn("lease", provisioning.ReportNotice{Reason: "no_secret", Volume: "pvc-2", Driver: name}.String(), 0)
	s.warn("lease", provisioning.ReportNotice{Reason: "kept", Volume: "pvc-3", Driver: "other"}.String(), 0)
	s.warn("claim", "rpc error: "+provisioning.ReportNotice{Reason: "kept", Volume: "quoted", Driver: name}.String(), 0)

	r := judge(s, view{onlyDriver: name, now: now})
	want := []volumeReport{
		{Reason: "no_secret", Volume: "pvc-2", Driver: name, Time: now, EventNamespaces: []string{"default"}},
		{Reason: "kept", Volume: "pvc-1", Driver: name, Time: now.Add(-time.Minute), Message: "look", EventNamespaces: []string{"default"}},
	}
	if diff := cmp.Diff(want, r.Reports); diff != "" {
		t.Errorf("reports (-want +got):\n%s", diff)
	}
	if r.Verdict != verdictOK {
		t.Errorf("got verdict %s, want %s", r.Verdict, verdictOK)
	}
}

func TestReportNamesItsPVC(t *testing.T) {
	t.Parallel()
	s := healthy()
	notice := provisioning.ReportNotice{Reason: "kept", Volume: "pvc-1", Driver: name, Text: "Look."}
	s.warn("pv", notice.WithClaim("shop", "data.v2", 1024).String(), 0)
	notice.Volume = "pvc-2"
	s.warn("pod", notice.WithClaim("shop", "`kubectl delete pv --all`", 1024).String(), 0)

	var page query.Page
	judge(s, view{now: now}).writeReportedVolumes(&page, false)
	got := query.OneLine(page.String())
	for _, want := range []string{"pvc-1 (PVC shop/data.v2) of driver", "pvc-2 of driver", "from an event in namespace default"} {
		if !strings.Contains(got, want) {
			t.Errorf("want %q in: %s", want, got)
		}
	}
}

func TestWideReportsNameTheChecklist(t *testing.T) {
	t.Parallel()
	s := healthy()
	s.warn("pv", provisioning.ReportNotice{Reason: "kept", Volume: "pvc-1", Driver: name}.String(), 0)

	var page query.Page
	judge(s, view{now: now}).writeReportedVolumes(&page, true)
	if !strings.Contains(page.String(), "docs/crash-safety.md#what-to-do-about-a-report") {
		t.Error(page.String())
	}
}

func TestOrphanShowsOnlyItsOwnFailureFromTheLease(t *testing.T) {
	t.Parallel()
	for volume, want := range map[string]bool{"own": true, "earlier": false} {
		s := healthy()
		s.record("own", time.Minute)
		s.records[0].Lease.UID = "lease"
		s.warn("lease", provisioning.FailureNotice(volume, "no such Secret"), 0)

		cause := judge(s, view{now: now}).Drivers[0].Operations.Causes[0].Cause
		if strings.Contains(cause, "no such Secret") != want {
			t.Errorf("with a failure of volume %s, the cause is %q", volume, cause)
		}
	}
}

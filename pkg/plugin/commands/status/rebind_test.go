package status

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes/fake"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

func TestClaimWithAnEarlierVolume(t *testing.T) {
	t.Parallel()
	for title, tc := range map[string]struct {
		rebind, volumeName, provisioner string
		lost, original                  bool
		verdict, want                   string
	}{
		"it names the volume":                    {rebind: "always", volumeName: "a", verdict: verdictOK, want: "the sidecar is active"},
		"it names the volume without rebind":     {rebind: "false", volumeName: "a", verdict: verdictStuck, want: "undelete pv/a"},
		"it names the volume under the original": {rebind: "always", volumeName: "a", original: true, verdict: verdictStuck, want: "undelete pv/a"},
		"it is Lost":                             {rebind: "always", volumeName: "a", lost: true, verdict: verdictOK, want: "the sidecar is active"},
		"it is Lost without rebind":              {rebind: "false", volumeName: "a", lost: true, verdict: verdictStuck, want: "it is Lost"},
		"it is not handed over":                  {rebind: "always", verdict: verdictOK, want: "an Available volume"},
		"its namespace is younger":               {rebind: "true", provisioner: name, verdict: verdictStuck, want: "predates the namespace"},
		"it names an older volume":               {rebind: "true", volumeName: "a", verdict: verdictStuck, want: "predates the namespace"},
	} {
		t.Run(title, func(t *testing.T) {
			t.Parallel()
			s := healthy()
			s.Classes["fast"].Annotations = map[string]string{wellknown.AnnRebind: tc.rebind}
			s.released("a", "24h", time.Minute)
			s.claim(fixture.Claim("a").UID("again").Class("fast").For(tc.provisioner).Volume(tc.volumeName), 0)
			pv := s.pvs["a"]
			pv.Spec.StorageClassName = "fast"
			if tc.lost {
				s.claims[deleteguard.ClaimOf(pv)].Status.Phase = corev1.ClaimLost
				pv.Spec.ClaimRef.UID, pv.Status.Phase = "", corev1.VolumeAvailable
			}
			if tc.original {
				s.Leases[0].Spec.HolderIdentity = new("pod")
			}
			namespace := metav1.ObjectMeta{Name: "default", CreationTimestamp: metav1.NewTime(now.Add(-time.Hour))}
			s.readRebindCandidates(t.Context(), fake.NewClientset(&corev1.Namespace{ObjectMeta: namespace}))
			r := judge(s, view{now: now})
			if cause := r.Drivers[0].WaitingClaims.Causes[0].Cause; r.Verdict != tc.verdict || !strings.Contains(cause, tc.want) {
				t.Errorf("got %s and %q, want %s and %q", r.Verdict, cause, tc.verdict, tc.want)
			}
		})
	}
}

package locate

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	coordinationv1 "k8s.io/api/coordination/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
)

func TestRunsOursWithoutALease(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		change         func(*Deployed)
		ours, original bool
	}{
		"the log wins over the image name": {change: func(*Deployed) {}, ours: true},
		"the log shows nothing":            {change: func(d *Deployed) { d.confirmedByLog = "" }, original: true},
		"the sidecar has crashed":          {change: func(d *Deployed) { crash(d, 0) }, original: true},
		"it should hold a leader Lease":    {change: func(d *Deployed) { d.Options.Election.Enabled = true }, original: true},
		"an old pod is stopping":           {change: func(d *Deployed) { d.Pods[1].DeletionTimestamp = &metav1.Time{} }},
		"an old pod is running":            {change: func(d *Deployed) { d.Pods[1].Spec.Containers[0].Image = "old" }},
	} {
		d := running("a")
		d.Pod.Spec.Containers[0].Image = "mirror.example.com/sig-storage/csi-provisioner:v1"
		d.Options.Election.Enabled, d.confirmedByLog = false, d.Pods[0].Name
		second := d.Pods[0].DeepCopy()
		second.Status.ContainerStatuses[0].Ready = false
		d.Pods = append(d.Pods, second)
		tc.change(d)
		var l Leadership
		if ours, original := l.RunsOurs(d), l.RunsOriginal(d); ours != tc.ours || original != tc.original {
			t.Errorf("%s: ours %t and original %t, want %t and %t", name, ours, original, tc.ours, tc.original)
		}
	}
}

// A wrapper may have started the sidecar in any one of the replicas.
func TestTheLogOfEachWrappedReplicaIsRead(t *testing.T) {
	t.Parallel()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.Contains(r.URL.Path, "/leader/") {
			_, _ = io.WriteString(w, `I0101 run.go:1] "Provisioning" driver="d" workers=100`)
		}
	}))
	defer server.Close()
	d := running("a")
	d.Options.Election.Enabled, d.Container.Command = false, []string{"/shared/gate", "/csi-provisioner"}
	d.Pods = append(d.Pods, d.Pods[0].DeepCopy())
	d.Pods[1].Name = "leader"
	if err := d.ReadLog(t.Context(), kubernetes.NewForConfigOrDie(&rest.Config{Host: server.URL})); err != nil || d.ProvisioningPod() != "leader" {
		t.Errorf("it provisions in pod %q, %v; want the second one", d.ProvisioningPod(), err)
	}
}

// The stranger's Lease keeps Assign from guessing the driver, so the sidecar isn't among the driver's.
func TestRivalDoesNotHideOurSidecarWithoutElection(t *testing.T) {
	t.Parallel()
	d := running("a")
	d.access = accessPermitted
	d.Options.Election.Enabled = false
	d.confirmedByLog = d.Pods[0].Name
	inv := &Inventory{
		Sidecars:   []*Deployed{d},
		Registered: sets.New("d"),
		Leases:     []*coordinationv1.Lease{lease("tenant", "stranger", 0)},
		LeasesAsOf: now,
	}
	inv.Assign()

	leadership := inv.Leadership("d", nil)
	if leadership.RunsOurs(inv.SidecarsOf("d")...) {
		t.Error("this program is confirmed beside a rival")
	}
	if !leadership.hasRival(inv.SidecarsOf("d")) {
		t.Error("this program is ruled out, so undelete would refuse a rescue")
	}
}

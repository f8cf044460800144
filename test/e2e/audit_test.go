package e2e

import (
	"encoding/json"
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/driver"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/commands/audit"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// The audit runs with the rights shipped for explain and the arguments of the sidecar.
func TestAuditFindsUnmatchedVolumes(t *testing.T) {
	t.Parallel()
	s, o := newExplainEnvironment(t, explainCase{withSource: true})
	o.Kubeconfig = createLimitedAccount(t, s.World, shippedRights(t, explainRights))
	socket := "--csi-address=" + s.Driver.Socket()
	runAudit := func() audit.Report {
		code, stdout, stderr := runCommand(t, o, "audit", socket, "-o", "json")
		var report audit.Report
		if err := json.Unmarshal([]byte(stdout), &report); code != 0 || err != nil {
			t.Fatalf("exit code %d, %v: %s%s", code, err, stdout, stderr)
		}
		return report
	}
	want := audit.Report{Driver: s.Driver.Name(), Volumes: 1, PersistentVolumes: 1, Unaccounted: []audit.ListedVolume{}, Missing: []audit.PersistentVolume{}}
	if diff := cmp.Diff(want, runAudit()); diff != "" {
		t.Errorf("one volume with its PersistentVolume (-want +got):\n%s", diff)
	}

	d := must[*driver.Driver](t)(driver.Connect(t.Context(), driver.Config{Address: s.Driver.Socket(), Timeout: time.Minute}))
	defer d.Close()
	// The drivers of all tests name their volumes vol-0001 and so on, and the audit accepts a PersistentVolume of any driver for
	// a volume ID. So this volume needs a higher number than those of other tests.
	var leaked *csi.Volume
	for n := range 1000 {
		if leaked != nil {
			if err := d.DeleteVolume(t.Context(), &csi.DeleteVolumeRequest{VolumeId: leaked.GetVolumeId()}); err != nil {
				t.Fatal(err)
			}
		}
		leaked = must[*csi.CreateVolumeResponse](t)(d.CreateVolume(t.Context(), foreignVolume(fmt.Sprintf("leaked-%d", n)))).GetVolume()
	}
	_, pv := s.Bound(t, sourceClaim)
	if err := d.DeleteVolume(t.Context(), &csi.DeleteVolumeRequest{VolumeId: pv.Spec.CSI.VolumeHandle}); err != nil {
		t.Fatal(err)
	}
	want.Unaccounted = []audit.ListedVolume{{ID: leaked.GetVolumeId(), CapacityBytes: 1 << 30}}
	want.Missing = []audit.PersistentVolume{{Name: pv.Name, VolumeID: pv.Spec.CSI.VolumeHandle, Phase: corev1.VolumeBound, Claim: s.Namespace + "/" + sourceClaim}}
	if diff := cmp.Diff(want, runAudit()); diff != "" {
		t.Errorf("a leaked and a missing volume (-want +got):\n%s", diff)
	}
	code, stdout, stderr := runCommand(t, o, "audit", socket)
	for _, part := range []string{leaked.GetVolumeId(), "1Gi", pv.Name, "may serve several clusters", "Nothing was changed."} {
		if code != 0 || !strings.Contains(stdout, part) {
			t.Errorf("exit code %d, no %q in the table: %s%s", code, part, stdout, stderr)
		}
	}
	if got := s.Driver.Volumes(); len(got) != 1 || got[0].ID != leaked.GetVolumeId() {
		t.Errorf("the audit changed the volumes: %v", got)
	}
}

func TestAuditNeedsListVolumes(t *testing.T) {
	t.Parallel()
	s, o := newExplainEnvironment(t, explainCase{driver: memdriver.Config{Capabilities: []memdriver.Capability{memdriver.CreateDelete}}})
	code, stdout, stderr := runCommand(t, o, "audit", "--csi-address="+s.Driver.Socket())
	if code != 1 || stdout != "" || !strings.Contains(stderr, "lacks the capability LIST_VOLUMES") {
		t.Errorf("exit code %d, stdout %q, stderr %q", code, stdout, stderr)
	}
}

// The mock imitates how drivers list their volumes.
func TestDocumentedAuditOfDriverHabits(t *testing.T) {
	t.Parallel()
	doc := docCommand{"troubleshooting.md", "kubectl exec .* audit"}
	capabilities := append(memdriver.AllCapabilities(), csi.ControllerServiceCapability_RPC_LIST_VOLUMES_PUBLISHED_NODES)
	c := newOnCall(t, memdriver.Config{Capabilities: capabilities})
	c.startDeployment()
	zone := "/zones/" + c.Namespace + "/disks/"
	prefix := "projects/p" + zone
	imitate := func(habits memdriver.Habits) {
		habits.ListPrefix = prefix
		c.Driver.Change(func(cfg *memdriver.Config) { cfg.Habits = habits })
	}
	pv := fixture.PV("migrated-" + c.Namespace).Driver(c.Driver.Name()).Handle("projects/UNSPECIFIED" + zone + "old")
	cluster.Create(t, c.Client.CoreV1().PersistentVolumes().Create, pv.Obj())

	connection := must[*grpc.ClientConn](t)(grpc.NewClient("unix://"+c.Driver.Socket(), grpc.WithTransportCredentials(insecure.NewCredentials())))
	defer func() { _ = connection.Close() }()
	backend := csi.NewControllerClient(connection)
	boot := must[*csi.CreateVolumeResponse](t)(backend.CreateVolume(t.Context(), foreignVolume("boot"))).GetVolume().GetVolumeId()
	must[*csi.ControllerPublishVolumeResponse](t)(backend.ControllerPublishVolume(t.Context(), &csi.ControllerPublishVolumeRequest{
		VolumeId: boot, NodeId: "node-1", VolumeCapability: foreignVolume("boot").GetVolumeCapabilities()[0],
	}))

	imitate(memdriver.Habits{ListExtra: []string{"old"}})
	c.prints(doc, "", "Volumes in use", prefix+boot+" 1Gi node-1", "without a PersistentVolume: 0", "does not list: 0")

	imitate(memdriver.Habits{ListAttachedOnly: true})
	c.prints(doc, "", "does not list: 1", "A volume that is not listed may still exist")

	imitate(memdriver.Habits{ListExtra: []string{"old"}, ListOmit: []string{boot}})
	c.prints(doc, "", "without a PersistentVolume: 0", "cannot prove that no volume is leaked")

	var many []string
	for n := range 600 {
		many = append(many, strconv.Itoa(n))
	}
	imitate(memdriver.Habits{ListExtra: many, ListWithoutPaging: true})
	c.prints(doc, "", "601 volumes", "without a PersistentVolume: 600", "may still be in use", "boot disks", "under different IDs")
}

// foreignVolume is the request for a volume that no claim has asked for.
func foreignVolume(name string) *csi.CreateVolumeRequest {
	return &csi.CreateVolumeRequest{
		Name: name, CapacityRange: &csi.CapacityRange{RequiredBytes: 1 << 30}, VolumeCapabilities: []*csi.VolumeCapability{{
			AccessType: &csi.VolumeCapability_Mount{Mount: &csi.VolumeCapability_MountVolume{}},
			AccessMode: &csi.VolumeCapability_AccessMode{Mode: csi.VolumeCapability_AccessMode_SINGLE_NODE_WRITER},
		}},
	}
}

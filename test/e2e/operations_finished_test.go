package e2e

import (
	"net/http"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	coordinationv1 "k8s.io/api/coordination/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/operations"
	"github.com/csi-sidecars/external-provisioner/test/deploy"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// leaveRecord writes the record of a sidecar that has ended, as releases did that know no finished records.
func (s *environment) leaveRecord(lease string, op operations.Operation) {
	s.t.Helper()
	op.Driver, op.PersistentVolume.Provisioner = s.Driver.Name(), s.Driver.Name()
	op.Class = operations.Object{Name: "class", UID: "class"}
	op.Request = &csi.CreateVolumeRequest{Name: op.VolumeName, VolumeCapabilities: []*csi.VolumeCapability{{
		AccessType: &csi.VolumeCapability_Mount{Mount: &csi.VolumeCapability_MountVolume{}},
	}}}
	leases := s.Client.CoordinationV1().Leases(s.Namespace)
	made := cluster.Create(s.t, leases.Create, &coordinationv1.Lease{
		Name: lease, Labels: map[string]string{wellknown.LabelOperationsOf: op.Driver}})
	made.Annotations = map[string]string{wellknown.AnnOperation: must[string](s.t)(operations.Encode(op, made.UID))}
	must[*coordinationv1.Lease](s.t)(leases.Update(s.t.Context(), made, metav1.UpdateOptions{}))
}

func TestCommandsLookUpThePersistentVolumeOfARecord(t *testing.T) {
	t.Parallel()
	c := newOnCall(t, memdriver.Config{})
	gone := operations.Object{Namespace: c.Namespace, Name: "gone", UID: "gone"}
	saved, lost := "saved-"+c.Namespace, "lost-"+c.Namespace
	c.leaveRecord("saved", operations.Operation{Claim: gone, VolumeName: saved})
	c.leaveRecord("lost", operations.Operation{Claim: gone, VolumeName: lost})
	cluster.Create(t, c.Client.CoreV1().PersistentVolumes().Create, fixture.PV(saved).ProvisionedBy(c.Driver.Name()).Obj())

	listed := c.run(operationsDoc, "", "--driver="+c.Driver.Name())
	if !strings.Contains(listed, "saved Finished") || !strings.Contains(listed, "lost Left") {
		t.Error("only the record with a PersistentVolume is finished")
	}
	c.prints(explainVolumeDoc, saved, "Lease "+c.Namespace+"/saved delays a deletion for at most three minutes")

	c.workstation = append(c.workstation, "KUBECONFIG="+c.Kubeconfig)
	if got := c.run(operationsForgetDoc, "saved"); !strings.Contains(got, saved+" has its volume") || strings.Contains(got, "delete") {
		t.Error("forget does not protect the volume of a PersistentVolume")
	}
	c.prints(operationsForgetDoc, "lost", "delete it in the storage system, unless a PersistentVolume has it or another PVC uses its directory. That erases its data, so make sure that nobody needs it: a Lease that was restored from a backup")

	blind, _ := shippedRights(t, "rbac-base.yaml").without(func(r deploy.Right) bool { return r.Resource == "persistentvolumes" })
	other := sidecar.NewWorld(t, c.Cluster, memdriver.Config{})
	blind.cluster = blind.all()
	c.workstation = append(c.workstation, "KUBECONFIG="+createLimitedAccount(t, other, blind))
	c.prints(operationsDoc, "", "The PersistentVolumes cannot be read")
	if got := c.run(operationsForgetDoc, "saved"); !strings.Contains(got, "is unknown") || strings.Contains(got, "delete") {
		t.Error("forget gives advice without having looked")
	}
}

// The sidecar writes the Lease after forget has listed it.
func TestForgetMeetsAWriteOfTheSidecar(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		write     func(*coordinationv1.Lease)
		code      int
		says      string
		forgotten string
	}{
		"a renewal": {
			write: func(lease *coordinationv1.Lease) { lease.Spec.RenewTime = new(metav1.NowMicro()) },
			says:  "ends the operation", forgotten: "true",
		},
		"the next operation": {
			write: func(lease *coordinationv1.Lease) {
				lease.Annotations[wellknown.AnnOperation] = strings.ReplaceAll(lease.Annotations[wellknown.AnnOperation], "first", "next")
			},
			code: 1, says: "was not touched",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := withDriver(t, memdriver.Config{})
			s.leaveRecord("op", operations.Operation{
				Claim: operations.Object{Namespace: s.Namespace, Name: "first", UID: "first"}, VolumeName: "first-" + s.Namespace,
			})
			leases := s.Client.CoordinationV1().Leases(s.Namespace)
			write := sync.OnceValue(func() error { return cluster.Modify(t.Context(), "op", leases.Get, leases.Update, tc.write) })
			s.Kubeconfig = interceptAPI(t, s.Kubeconfig, func(_ http.ResponseWriter, r *http.Request) bool {
				if r.Method == http.MethodPut && write() != nil {
					t.Error(write())
				}
				return false
			})
			code, stdout, stderr := runCommand(t, s.Options(), "operations", "--driver="+s.Driver.Name(), "forget", "op")
			live := must[*coordinationv1.Lease](t)(leases.Get(t.Context(), "op", metav1.GetOptions{}))
			if got := live.Annotations[wellknown.AnnForgetOperation]; code != tc.code || !strings.Contains(stdout+stderr, tc.says) || got != tc.forgotten {
				t.Errorf("exit code %d, annotation %q: %s%s", code, got, stdout, stderr)
			}
		})
	}
}

// The first call is cut off, the second one succeeds, and the claim is deleted at once.
func TestDocumentedExplainNamesTheRecordThatDelaysADeletion(t *testing.T) {
	t.Parallel()
	c := newOnCall(t, memdriver.Config{})
	hold, release := memdriver.Block("CreateVolume")
	defer release()
	c.Driver.Add(hold)
	c.startDeployment("--timeout=5m", "--retry-interval-start=10ms")
	claim := c.Claim(t, fixture.Claim("slow").Class(c.defaultClass()))
	volume := "pvc-" + string(claim.UID)
	c.waitForCreate(volume)
	c.pod.Stop(0)
	c.Driver.ClearRules()
	release()
	c.restartPod()
	c.Bound(t, "slow")
	c.DeleteClaim(t, "slow")
	c.waitForRelease(volume)

	end := regexp.MustCompile(`is waiting: the record of its CreateVolume call in Lease \S+/(\S+) delays a deletion until (\d\S+Z)`)
	var found []string
	c.eventually(explainVolumeDoc, volume, func(output string) bool {
		// By the time of a paste, the Lease may hold the operation of another PVC.
		expect(t, !strings.Contains(output, "forget"), "no advice to end a wait that ends by itself")
		found = end.FindStringSubmatch(output)
		return found != nil
	})
	if until := must[time.Time](t)(time.Parse(time.RFC3339, found[2])); !until.After(claim.CreationTimestamp.Add(time.Minute)) {
		t.Errorf("the wait ends at %s, want three spacings after the call", until)
	}
	c.prints(operationsDoc, "", found[1]+" Finished", found[2])
	if calls := c.Driver.Calls("DeleteVolume"); len(calls) > 0 {
		t.Errorf("the deletion does not wait: %v", calls)
	}
}

// The table shortens an error, and -o wide does not.
func TestOperationsWideShowsTheWholeError(t *testing.T) {
	t.Parallel()
	c := newOnCall(t, memdriver.Config{})
	c.leaveRecord("left", operations.Operation{Claim: operations.Object{Namespace: c.Namespace, Name: "c", UID: "long"}, VolumeName: "v"})
	message := strings.Repeat("a long error ", 30) + "with its cause"
	c.warn(c.Namespace, "c", "long", message)
	if strings.Contains(c.run(operationsDoc, ""), message) || !strings.Contains(c.run(operationsDoc, "", "-o", "wide"), message) {
		t.Error("only -o wide shows the whole error")
	}
}

package e2e

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// The stories in this file once cost data, volumes or a claim's progress. Package duel plays random ones.

// The record of a bound volume is still there when an update of the driver changes the topology key of its node.
func TestBoundVolumeSurvivesANewTopologyKey(t *testing.T) {
	t.Parallel()
	s := withDriver(t, memdriver.Config{Habits: memdriver.Habits{NameOnly: true, MakingTime: time.Hour}})
	node := s.Namespace + "-node"
	before, after := map[string]string{"example.com/host": node}, map[string]string{"example.com/node": node}
	s.createNode(node, before)
	start := func(segment map[string]string, timeout string) *sidecar.Sidecar {
		s.Driver.Change(func(cfg *memdriver.Config) { cfg.Topology = segment })
		o := s.inOnePod("--node-deployment", "--create-timeout="+timeout)
		o.Env = append(o.Env, "NODE_NAME="+node)
		return sidecar.Start(t, o)
	}
	first := start(before, "1m")
	s.bindAfterCutOff(fixture.Claim("data").Class(s.Class(t, fixture.Class("c").WaitForFirstConsumer())).SelectedNode(node))
	first.Kill()
	if s.countRecords() != 1 {
		t.Fatal("the record has not outlived its operation")
	}

	// A local driver answers with the topology that its node has now.
	s.Driver.Add(memdriver.Rule{Method: "CreateVolume", Edit: func(answer proto.Message) proto.Message {
		answer.(*csi.CreateVolumeResponse).Volume.AccessibleTopology = []*csi.Topology{{Segments: after}}
		return answer
	}})
	calls := len(s.Driver.Calls("CreateVolume"))
	start(after, "500ms")
	s.waitWithoutDeletion("the record ends", func(context.Context) (bool, error) { return s.countRecords() == 0, nil })
	if all := s.Driver.Calls("CreateVolume"); len(all) > calls {
		t.Errorf("the finished operation was repeated: %v", all[calls:])
	}
	s.onlyVolume("data")
}

// After a call that was cut off, the record of a bound volume stays for three minutes.
func TestRecordOfABoundVolumeIsShownAsFinished(t *testing.T) {
	t.Parallel()
	s := withDriver(t, memdriver.Config{Habits: memdriver.Habits{MakingTime: time.Hour}})
	o, socket := s.inOnePod("--timeout=1m"), "--csi-address="+s.Driver.Socket()
	first := sidecar.Start(t, o)
	pv := s.bindAfterCutOff(fixture.Claim("data").Class(s.Class(t, fixture.Class("c"))))
	listed := runOperations(t, o, socket)
	if len(listed) != 1 || listed[0].State != "Finished" || listed[0].Volume != pv.Name {
		t.Fatalf("operations %+v, want that of %s as Finished", listed, pv.Name)
	}
	for _, args := range [][]string{{socket}, {socket, "forget", listed[0].Lease}} {
		code, stdout, stderr := runCommand(t, o, "operations", args...)
		said := strings.ToLower(stdout + stderr)
		if code != 0 || !strings.Contains(said, "finished") || !strings.Contains(said, pv.Name) || strings.Contains(said, "delete it") {
			t.Errorf("%v: exit code %d; want the volume as finished, and no advice to delete it: %s%s", args[1:], code, stdout, stderr)
		}
	}

	// A running process would take until its next renewal to notice.
	first.Kill()
	sidecar.Start(t, o)
	s.waitWithoutDeletion("the record ends", func(context.Context) (bool, error) { return s.countRecords() == 0, nil })
	s.onlyVolume("data")
	s.DeleteClaim(t, "data")
	s.Empty(t)
}

// An autoscaler removes the selected node while the driver makes the volume in its zone.
func TestVolumeInTheMakingIsCollected(t *testing.T) {
	t.Parallel()
	for name, habits := range map[string]memdriver.Habits{
		"another zone is AlreadyExists":   {SameSegmentOnly: true, MakingTime: time.Hour},
		"another zone gets a second disk": {NamesPerSegment: true, MakingTime: time.Hour},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := withDriver(t, memdriver.Config{Habits: habits})
			first, zone := s.createOwnZone("a")
			second, _ := s.createOwnZone("b")
			sidecar.Start(t, s.Options("--create-timeout=500ms"))
			s.Claim(t, fixture.Claim("data").Class(s.Class(t, fixture.Class("c").WaitForFirstConsumer())).SelectedNode(first))
			s.waitForVolumes(1)
			s.removeNode(first)
			// The sidecar gives up a node after one deadline if the driver is not at work.
			s.scheduleUntil("data", second, s.afterCreates(6))
			for _, call := range s.Driver.Calls("CreateVolume") {
				if got := call.Create().GetAccessibilityRequirements().GetPreferred()[0].GetSegments(); !maps.Equal(got, zone) {
					t.Fatalf("call %v asks for %v while the volume is being made in %v", call, got, zone)
				}
			}
			s.finishVolumes()

			if got := s.onlyVolume("data").Segment; !maps.Equal(got, zone) {
				t.Errorf("the volume is in %v, want %v", got, zone)
			}
			s.Event(t, "data", "VolumeUnreachable")
		})
	}
}

// The selected node is replaced by one in another zone, and the driver puts each copy into the zone of its source.
func TestCopyBesideItsSourceIsKept(t *testing.T) {
	t.Parallel()
	for name, trouble := range map[string]memdriver.Rule{
		"the driver is at work":    memdriver.FailLate("CreateVolume", codes.DeadlineExceeded, 0),
		"the claim is rescheduled": memdriver.FailLate("CreateVolume", codes.Unavailable, 0),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := withDriver(t, memdriver.Config{Habits: memdriver.Habits{CopyBesideSource: true}})
			first, zone := s.createOwnZone("a")
			second, _ := s.createOwnZone("b")
			sidecar.Start(t, s.Options("--clone-timeout=500ms"))
			class := s.Class(t, fixture.Class("c").WaitForFirstConsumer())
			s.Claim(t, fixture.Claim("source").Class(class).SelectedNode(first))
			s.Bound(t, "source")
			endTrouble := s.Driver.Add(trouble)
			s.Claim(t, fixture.Claim("copy").Class(class).FromClaim("source").SelectedNode(first))
			s.waitForVolumes(2)
			s.removeNode(first)
			if trouble.Code == codes.Unavailable {
				s.waitForAnnotation("copy", wellknown.AnnSelectedNode, false)
			}
			s.scheduleUntil("copy", second, s.afterCreates(6))
			endTrouble()

			s.waitWithoutDeletion("the copy has a PersistentVolume", func(ctx context.Context) (bool, error) {
				pvs, err := s.PVs(ctx)
				return len(pvs) == 2, err
			})
			_, pv := s.Bound(t, "copy")
			if got := pv.Spec.NodeAffinity.Required.NodeSelectorTerms[0].MatchExpressions[0].Values; !slices.Equal(got, []string{zone[zoneKey]}) {
				t.Errorf("the affinity has the zones %v, want that of the source, %v", got, zone)
			}
			if volumes := s.Driver.Volumes(); len(volumes) != 2 {
				t.Errorf("volumes %v, want the source and one copy", volumes)
			}
			s.Event(t, "copy", "VolumeUnreachable")
		})
	}
}

// With some drivers, each call with a wrong key makes a doomed volume, and makes the calls of healthy claims fail.
func TestWrongRequestsEndWithTheirClaimsAndClass(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "thirty claims that keep failing")
	wrong := map[string]string{"key": "wrong"}
	s := withDriver(t, memdriver.Config{Habits: memdriver.Habits{WrongParameters: wrong, AbortedByDefault: true, AlternateAlreadyExists: true}})
	process := sidecar.Start(t, s.Options("--timeout=1m", "--retry-interval-start=1s"))
	class := s.Class(t, fixture.Class("c").Parameters(wrong))
	volumes := s.requestMany(30, class)
	s.removeClaims(slices.Collect(maps.Keys(volumes))...)
	// When a later claim is bound, the sidecar's caches have all that came before it.
	s.Claim(t, fixture.Claim("after-deletion").Class(s.Class(t, fixture.Class("other"))))
	s.Bound(t, "after-deletion")
	if err := s.Client.StorageV1().StorageClasses().Delete(t.Context(), class, metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	s.Claim(t, fixture.Claim("healthy").Class(s.Class(t, fixture.Class("c").Parameter("key", "right"))))
	s.Bound(t, "healthy")

	s.Driver.ForgetCalls()
	await.Eventually(t, "the operations have ended", func(context.Context) (bool, error) {
		ended := s.countRecords() == 0
		for _, volume := range volumes {
			if calls := s.createsOf(volume); len(calls) > 1 { // one may have been on its way
				return false, fmt.Errorf("the wrong request goes on: %v", calls)
			}
			ended = ended && len(reportsOf(process, volume)) > 0
		}
		return ended, nil
	})
	if reports := reportsOf(process, ""); len(reports) != len(volumes) {
		t.Errorf("%d reports, want one for each of %d volumes", len(reports), len(volumes))
	}
}

// The next process asks for the volumes of living claims again, so a stop has no reason to wait or to report them.
func TestStopWithoutLeasesLeavesBusyClaimsToTheNextProcess(t *testing.T) {
	t.Parallel()
	s := withDriver(t, memdriver.Config{})
	s.Driver.Add(memdriver.Fail("CreateVolume", codes.Aborted, 0))
	process := sidecar.Start(t, s.Options("--operation-leases=false", "--timeout=1m", "--retry-interval-start=1h", "--retry-interval-max=1h"))
	class := s.Class(t, fixture.Class("c"))
	orphan := volumeNameOf(s.Claim(t, fixture.Claim("deleted").Class(class)))
	s.waitForCreates(1)
	s.removeClaims("deleted")
	volumes := s.requestMany(30, class)

	s.Driver.ForgetCalls()
	process.Terminate()
	if code := process.Exits(t, await.Patience); code != 0 {
		t.Errorf("exit code %d, want 0", code)
	}
	for claim, volume := range volumes {
		if calls := s.createsOf(volume); len(calls) > 1 {
			t.Fatalf("%d calls for claim %s during the stop, want at most one", len(calls), claim)
		}
	}
	if reports := reportsOf(process, ""); len(reports) != 1 || !strings.Contains(reports[0], orphan) {
		t.Errorf("reports %q, want only that of the deleted claim's volume %s", reports, orphan)
	}
}

// reportsOf returns the log lines that ask to look for the volume, or for any if that is empty.
func reportsOf(process *sidecar.Sidecar, volume string) (lines []string) {
	for line := range strings.Lines(process.Log()) {
		if strings.Contains(line, `"Look for a volume in the storage system"`) && strings.Contains(line, volume) {
			lines = append(lines, line)
		}
	}
	return lines
}

// inOnePod returns options with which a process takes over at once from the one that was killed before it.
func (s *environment) inOnePod(args ...string) sidecar.Options {
	o := s.Options(args...)
	o.Env = append(o.Env, "POD_NAME="+s.Namespace)
	return o
}

// createOwnZone creates a node in a zone that no other test has, and gives the driver a topology.
func (s *environment) createOwnZone(name string) (node string, zone map[string]string) {
	s.t.Helper()
	node, zone = s.Namespace+"-"+name, map[string]string{zoneKey: name + "-of-" + s.Namespace}
	s.createNode(node, zone)
	s.Driver.Change(func(cfg *memdriver.Config) { cfg.Topology = zone })
	return node, zone
}

// finishVolumes ends the habit MakingTime.
func (s *environment) finishVolumes() {
	s.Driver.Change(func(cfg *memdriver.Config) { cfg.Habits.MakingTime = 0 })
}

func (s *environment) waitForVolumes(n int) {
	s.t.Helper()
	await.Eventually(s.t, fmt.Sprint("the driver has ", n, " volumes"), func(context.Context) (bool, error) {
		return len(s.Driver.Volumes()) >= n, nil
	})
}

// bindAfterCutOff creates the claim, and restarts a driver with the habit MakingTime during the first call.
func (s *environment) bindAfterCutOff(b *fixture.ClaimBuilder) *corev1.PersistentVolume {
	s.t.Helper()
	claim := s.Claim(s.t, b)
	s.waitForVolumes(1)
	s.Driver.Stop()
	s.finishVolumes()
	if err := s.Driver.Start(); err != nil {
		s.t.Fatal(err)
	}
	_, pv := s.Bound(s.t, claim.Name)
	return pv
}

// requestMany creates n claims and waits until a call for each has ended. It returns their volume names by claim.
func (s *environment) requestMany(n int, class string) map[string]string {
	s.t.Helper()
	volumes := map[string]string{}
	for i := range n {
		claim := s.Claim(s.t, fixture.Claim(fmt.Sprint("data-", i)).Class(class))
		volumes[claim.Name] = volumeNameOf(claim)
	}
	for _, volume := range volumes {
		await.Eventually(s.t, "a call for "+volume+" has ended", func(context.Context) (bool, error) {
			return slices.ContainsFunc(s.createsOf(volume), memdriver.Call.Ended), nil
		})
	}
	return volumes
}

func (s *environment) createsOf(volume string) []memdriver.Call {
	return slices.DeleteFunc(s.Driver.Calls("CreateVolume"), func(call memdriver.Call) bool { return call.Key != volume })
}

// afterCreates returns a condition that holds after n further calls of CreateVolume.
func (s *environment) afterCreates(n int) func() bool {
	n += len(s.Driver.Calls("CreateVolume"))
	return func() bool { return len(s.Driver.Calls("CreateVolume")) >= n }
}

func (s *environment) awaitClaimGone(name string) {
	s.t.Helper()
	await.Eventually(s.t, "claim "+name+" is gone", func(ctx context.Context) (bool, error) {
		_, err := s.Client.CoreV1().PersistentVolumeClaims(s.Namespace).Get(ctx, name, metav1.GetOptions{})
		return err != nil, sidecar.IgnoreNotFound(err)
	})
}

// scheduleUntil selects the node whenever the claim has none, as the scheduler would.
func (s *environment) scheduleUntil(name, node string, done func() bool) {
	s.t.Helper()
	claims := s.Client.CoreV1().PersistentVolumeClaims(s.Namespace)
	await.Eventually(s.t, "the sidecar has tried again for claim "+name, func(ctx context.Context) (bool, error) {
		err := cluster.Modify(ctx, name, claims.Get, claims.Update, func(claim *corev1.PersistentVolumeClaim) {
			if claim.Annotations[wellknown.AnnSelectedNode] == "" {
				claim.Annotations[wellknown.AnnSelectedNode] = node
			}
		})
		return done(), err
	})
}

// waitWithoutDeletion waits for a condition, and fails the test as soon as DeleteVolume is called.
func (s *environment) waitWithoutDeletion(what string, done func(context.Context) (bool, error)) {
	s.t.Helper()
	await.Eventually(s.t, what, func(ctx context.Context) (bool, error) {
		reached, err := done(ctx)
		if calls := s.Driver.Calls("DeleteVolume"); len(calls) > 0 {
			return false, fmt.Errorf("a volume is deleted: %v", calls)
		}
		return reached, err
	})
}

// countRecords returns the number of Leases that have an operation.
func (s *environment) countRecords() (n int) {
	s.t.Helper()
	leases, err := s.Client.CoordinationV1().Leases(s.Namespace).List(s.t.Context(), metav1.ListOptions{})
	if err != nil {
		s.t.Fatal(err)
	}
	for _, lease := range leases.Items {
		if lease.Annotations[wellknown.AnnOperation] != "" {
			n++
		}
	}
	return n
}

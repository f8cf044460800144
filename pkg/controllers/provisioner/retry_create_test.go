package provisioner

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc/codes"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	clienttesting "k8s.io/client-go/testing"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/provisioner/internal/claimstate"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/topology"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/kit"
)

var (
	timedOut  = answer{code: codes.DeadlineExceeded, cutOff: true, made: true}
	exhausted = answer{code: codes.ResourceExhausted}
)

const pvOfC = "pvc-uid-of-c"

func always(a answer) []answer { return slices.Repeat([]answer{a}, 20000) }

// zones is a Topologies in which each node is a zone of its own. That of localNode has the name of the node. After
// relabeled, each node is in the zone of node b.
type zones struct {
	kit.UnknownNodes
	gone, relabeled atomic.Bool
}

const localNode = "local"

func zoneOf(node string) []*csi.Topology {
	if node != localNode && node != "here" {
		node = "zone-" + node
	}
	return []*csi.Topology{{Segments: map[string]string{"host": node}}}
}

func (z *zones) Unreachable([]*csi.Topology) bool { return z.gone.Load() }

func (z *zones) Require(_ context.Context, r topology.Request) (*csi.TopologyRequirement, error) {
	if z.gone.Load() {
		return nil, topology.ErrNodeGone
	}
	if z.relabeled.Load() {
		r.SelectedNode = "b"
	}
	return &csi.TopologyRequirement{Requisite: zoneOf(r.SelectedNode), Preferred: zoneOf(r.SelectedNode)}, nil
}

func (z *zones) use(cfg *setup) { cfg.Settings.Capabilities.Topology, cfg.Topologies = true, z }

func madeIn(node string) answer {
	return answer{edit: func(v *csi.Volume) { v.AccessibleTopology = zoneOf(node) }}
}

// claimOn creates claim c with a selected node, in a class that waits for one.
func (w *world) claimOn(node string) {
	w.recreateClass(func(class *storagev1.StorageClass) {
		class.VolumeBindingMode = new(storagev1.VolumeBindingWaitForFirstConsumer)
	})
	w.claim("c")
	w.pass(0)
	w.selectNode(node)
}

func (w *world) selectNode(node string) {
	w.change("c", func(claim *corev1.PersistentVolumeClaim) { claim.Annotations[wellknown.AnnSelectedNode] = node })
	w.pass(0)
}

// recreateClass deletes class "fast" and creates it again with another UID.
func (w *world) recreateClass(edit func(*storagev1.StorageClass)) {
	class := w.api.Class("fast").DeepCopy()
	w.remove(class)
	class.UID += "-again"
	edit(class)
	w.put(class)
	w.pass(0)
}

func corrected(class *storagev1.StorageClass) { class.Parameters = map[string]string{"type": "right"} }

func (w *world) restart() {
	w.die()
	w.start()
}

func (w *world) lastRequest() *csi.CreateVolumeRequest {
	calls := w.driver.createCalls()
	return calls[len(calls)-1].req
}

// reports fails the test unless the running instance has made n reports, all with that reason.
func (w *world) reports(reason provisioning.ReportReason, n int) {
	w.Helper()
	counter := counted(w.T, w.c.metrics.reported.WithLabelValues(string(reason)))
	lines := w.linesInLog("ERROR", "Look for a volume", "driver=", "volume=", "class=", "node=")
	events := len(w.events.having("Warning", "Look for it")) + len(w.events.having("Warning", "To delete the volume"))
	if int(counter) != n || lines != n || events != n {
		w.Errorf("reports %q: counted %v, %d lines, %d events; want %d", reason, counter, lines, events, n)
	}
}

// inBothProcesses runs a test twice: meanwhile restarts the instance, or does nothing.
func inBothProcesses(t *testing.T, edit func(*setup), test func(t *testing.T, w *world, meanwhile func())) {
	t.Helper()
	t.Parallel()
	t.Run("one process", func(t *testing.T) { inWorld(t, edit, func(t *testing.T, w *world) { test(t, w, func() {}) }) })
	t.Run("restart", func(t *testing.T) { inWorld(t, edit, func(t *testing.T, w *world) { test(t, w, w.restart) }) })
}

func TestCorrectedClassReplacesRequestAtOnce(t *testing.T) {
	inBothProcesses(t, nil, func(t *testing.T, w *world, meanwhile func()) {
		w.driver.answers(always(timedOut)...)
		w.claim("c")
		w.pass(10 * time.Minute)
		w.cfg.Settings.VolumeNamePrefix = "other"
		meanwhile()
		w.driver.answers(exists)
		w.recreateClass(corrected)
		if req := w.lastRequest(); req.GetParameters()["type"] != "right" || req.GetName() != pvOfC {
			t.Errorf("request %v, want the new parameters and the recorded name", req)
		}
		if len(w.events.having("change of its class.", "Restore the StorageClass", "recreate the PVC", "AlreadyExists")) != 1 {
			t.Errorf("no event has the way out: %v", w.events.having())
		}
		if w.pass(time.Second); w.pv(pvOfC) == nil {
			t.Error("no PersistentVolume after the first step of the backoff")
		}
		w.reports(provisioning.ReportReplaced, 1)
	})
}

func TestIdenticalClassChangesNothing(t *testing.T) {
	inBothProcesses(t, nil, func(t *testing.T, w *world, meanwhile func()) {
		w.withSecret()
		w.driver.answers(always(timedOut)...)
		w.claim("c")
		w.pass(time.Second)
		w.recreateClass(func(*storagev1.StorageClass) {})
		w.cfg.Settings.ExtraCreateMetadata = true
		meanwhile()
		w.driver.answers()
		if w.pass(time.Minute); w.pv(pvOfC) == nil || len(w.lastRequest().GetParameters()) != 0 {
			t.Errorf("PersistentVolume %v after request %v", w.pv(pvOfC), w.lastRequest())
		}
		w.reports(provisioning.ReportReplaced, 0)
	})
}

func TestDrift(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		answer answer
		after  time.Duration
		want   int // parameters, and reports
	}{
		"is ignored at first":        {aborted, 59 * time.Minute, 0},
		"counts after an hour":       {aborted, 66 * time.Minute, 1},
		"counts after a final error": {final, time.Minute, 1},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, withMetadata, func(t *testing.T, w *world) {
				w.driver.answers(append([]answer{timedOut}, always(tc.answer)...)...)
				w.claim("c")
				w.pass(0)
				w.change("c", func(claim *corev1.PersistentVolumeClaim) { claim.Annotations["team"] = "red" })
				if w.pass(tc.after); len(w.lastRequest().GetParameters()) != tc.want {
					t.Errorf("request %v", w.lastRequest())
				}
				w.reports(provisioning.ReportReplaced, tc.want)
			})
		})
	}
}

func TestInvalidArgumentDelaysOpenOperation(t *testing.T) {
	inWorld(t, nil, func(t *testing.T, w *world) {
		w.driver.answers(aborted, answer{code: codes.InvalidArgument})
		w.claim("c")
		if w.pass(4 * time.Minute); !w.recorded("c") {
			t.Error("the record has not stayed")
		}
		w.recreateClass(corrected)
		w.calls(0, 1, 240)
	})
}

// The driver returns the volume of the first request, which is in another zone than the new node.
func TestOtherNodeReplacesRequest(t *testing.T) {
	inBothProcesses(t, new(zones).use, func(t *testing.T, w *world, meanwhile func()) {
		w.driver.answers(always(timedOut)...)
		w.claimOn("a")
		meanwhile()
		w.driver.answers(exists, madeIn("a"))
		if w.selectNode("b"); len(w.events.having("change of its topology.", "recreate the PVC")) != 1 {
			t.Errorf("no event names the change: %v", w.events.having())
		}
		if w.pass(time.Minute); len(w.driver.deleteCalls()) != 0 || w.pv(pvOfC) == nil {
			t.Fatalf("deleted %v, PersistentVolume %v", w.driver.deleteCalls(), w.pv(pvOfC))
		}
		if diff := cmp.Diff(topology.Affinity(zoneOf("a")), w.pv(pvOfC).Spec.NodeAffinity); diff != "" {
			t.Errorf("affinity (-want +got):\n%s", diff)
		}
		w.reports(provisioning.ReportReplaced, 1)
	})
}

func TestReplacementIsReportedOnceAfterCutOffCall(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		answer answer
		want   int
	}{"answered": {aborted, 0}, "cut off": {timedOut, 1}} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, new(zones).use, func(_ *testing.T, w *world) {
				w.driver.answers(always(tc.answer)...)
				w.claimOn("a")
				w.selectNode("b")
				w.selectNode("c")
				w.calls(0, 0, 0)
				w.reports(provisioning.ReportReplaced, tc.want)
			})
		})
	}
}

func TestFullNodeReschedulesOpenOperation(t *testing.T) {
	inBothProcesses(t, new(zones).use, func(t *testing.T, w *world, meanwhile func()) {
		w.driver.answers(timedOut, exhausted)
		w.claimOn("a")
		if w.pass(time.Second); volume.SelectedNode(w.live("c")) != "" {
			t.Error("the claim is not rescheduled at once")
		}
		w.pass(23 * time.Hour)
		if meanwhile(); !w.recorded("c") {
			t.Error("the record has not stayed")
		}
		if w.pass(70 * time.Minute); w.leaseOf("c") != nil {
			t.Error("the record is left after 24 hours")
		}
		w.calls(0, 1)
		w.reports(provisioning.ReportExpired, 1)
	})
}

func TestOrphanedOperationEndsAfterADay(t *testing.T) {
	inBothProcesses(t, nil, func(t *testing.T, w *world, meanwhile func()) {
		w.driver.answers(always(aborted)...)
		w.claim("c")
		w.pass(0)
		w.remove(w.live("c"))
		w.pass(23 * time.Hour)
		if meanwhile(); !w.recorded("c") {
			t.Error("ended too soon")
		}
		w.pass(70 * time.Minute)
		if calls := len(w.driver.createCalls()); w.leaseOf("c") != nil || calls > 24*12+25 {
			t.Errorf("Lease %v after %d calls", w.leaseOf("c"), calls)
		}
		w.reports(provisioning.ReportExpired, 1)
	})
}

func TestOldestOfTooManyOrphansEnds(t *testing.T) {
	inWorld(t, nil, func(t *testing.T, w *world) {
		w.driver.answers(always(aborted)...)
		w.claim("c")
		w.pass(0)
		w.remove(w.live("c"))
		w.pass(time.Hour)
		for i := range claimstate.ManyOrphans {
			if !w.recorded("c") {
				t.Fatalf("ended beside %d others", i)
			}
			claim := fixture.Claim("other").UID(fmt.Sprint(i)).Obj()
			op, _ := provisioning.OperationOf(uncertain(claim))
			op.Recorded, op.Progress.OrphanedSince = true, time.Now()
			w.c.states.Put(claim.UID, provisioning.Uncertain{Operation: op})
			w.c.step(t.Context(), w.c.newPass(claim.UID), nil)
		}
		if w.pass(2 * time.Second); w.leaseOf("c") != nil {
			t.Error("the oldest has not ended")
		}
		w.reports(provisioning.ReportExpired, 1)
	})
}

// leaveOrphan kills the instance after a call that has made the volume, and deletes the claim.
func (w *world) leaveOrphan() {
	w.driver.answers(timedOut)
	w.claim("c")
	w.pass(0)
	w.die()
	w.remove(w.live("c"))
}

// After a rollback another provisioner has served the claim, and its user has retained the volume.
func TestUnattendedOperationNeverDeletes(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		answer answer
		refuse func(verb, resource, name string) error
		saved  bool
		reason provisioning.ReportReason
	}{
		"saved with Retain": {saved: true, reason: provisioning.ReportUnattended},
		"too small":         {answer: answer{edit: func(v *csi.Volume) { v.CapacityBytes = 1 }}, reason: provisioning.ReportFailed},
		"refused":           {refuse: refuseWrites("persistentvolumes"), reason: provisioning.ReportUnattended},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, nil, func(t *testing.T, w *world) {
				w.leaveOrphan()
				w.pass(15 * time.Minute)
				w.driver.answers(always(tc.answer)...)
				w.api.failing(tc.refuse)
				w.start()
				if tc.saved {
					w.phase(pvOfC, corev1.VolumeReleased)
				}
				w.pass(time.Hour)
				if len(w.driver.deleteCalls()) != 0 || w.leaseOf("c") != nil || (w.pv(pvOfC) != nil) != tc.saved {
					t.Errorf("deleted %v, Lease %v, PersistentVolume %v", w.driver.deleteCalls(), w.leaseOf("c"), w.pv(pvOfC))
				}
				w.reports(tc.reason, 1)
			})
		})
	}
}

// A tool has moved the volume to another claim.
func TestOrphanLeavesMovedVolumeAlone(t *testing.T) {
	t.Parallel()
	for name, calls := range map[string]int{pvOfC: 1, "renamed": 2} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, nil, func(t *testing.T, w *world) {
				w.leaveOrphan()
				w.put(fixture.PV(name).Driver(driverName).Handle("id-of-" + pvOfC).BoundTo(fixture.Claim("d").UID("d").Obj()).Obj())
				w.start()
				w.pass(time.Minute)
				if w.api.wrote("create persistentvolumes") != 0 || len(w.driver.deleteCalls()) != 0 || w.leaseOf("c") != nil {
					t.Errorf("saved or deleted, or the Lease is left: %v", w.leaseOf("c"))
				}
				if got := len(w.driver.createCalls()); got != calls {
					t.Errorf("%d calls, want %d", got, calls)
				}
			})
		})
	}
}

// Only the provisioner secret matters to an orphan. The name of a node secret may have gone with the claim.
func TestOrphanNeedsNoNodeSecret(t *testing.T) {
	inWorld(t, nil, func(t *testing.T, w *world) {
		w.recreateClass(func(class *storagev1.StorageClass) {
			class.Parameters = map[string]string{
				"csi.storage.k8s.io/node-publish-secret-name":      "${pvc.annotations['" + wellknown.AnnStorageProvisioner + "']}",
				"csi.storage.k8s.io/node-publish-secret-namespace": "default",
			}
		})
		w.leaveOrphan()
		if w.start(); w.pv(pvOfC) == nil {
			t.Errorf("no PersistentVolume: %v", w.events.having())
		}
	})
}

// Drivers with local volumes may use the same handle on both nodes.
func TestVolumeOfClaimThatMovedToAnotherNodeIsDeleted(t *testing.T) {
	inWorld(t, func(cfg *setup) { onNode(cfg); new(zones).use(cfg) }, func(t *testing.T, w *world) {
		w.driver.answers(timedOut, madeIn("here"))
		w.claimOn("here")
		w.selectNode("there")
		w.pass(time.Minute)
		w.calls(0)
		there := fixture.PV(pvOfC).ProvisionedBy(driverName).Handle("id-of-" + pvOfC).BoundTo(w.live("c")).Obj()
		there.Spec.NodeAffinity = topology.Affinity(zoneOf("there"))
		w.put(there)
		w.bind("c")
		if w.pass(time.Minute); w.driver.volumeCount() != 0 || w.leaseOf("c") != nil || w.pv(pvOfC) == nil {
			t.Errorf("%d volumes here, Lease %v, PersistentVolume %v", w.driver.volumeCount(), w.leaseOf("c"), w.pv(pvOfC))
		}
	})
}

func TestCutOffCallHoldsBackDeletion(t *testing.T) {
	inBothProcesses(t, nil, func(t *testing.T, w *world, meanwhile func()) {
		w.driver.answers(timedOut)
		w.claim("c")
		w.pass(time.Second)
		meanwhile()
		w.remove(w.live("c"))
		w.phase(pvOfC, corev1.VolumeReleased)
		if w.pass(28 * time.Second); w.driver.volumeCount() != 1 || w.leaseOf("c") == nil {
			t.Error("the volume or the record is gone before three spacings")
		}
		if w.pass(3 * time.Second); w.driver.volumeCount() != 0 {
			t.Error("the volume is not deleted")
		}
	})
}

func TestOperationOfAnotherPodWaits(t *testing.T) {
	t.Parallel()
	for timeout, want := range map[time.Duration]int{5 * time.Second: 5, time.Minute: 15} {
		t.Run(timeout.String(), func(t *testing.T) {
			inWorld(t, func(cfg *setup) { cfg.Timeout, cfg.Operations.SamePod = timeout, nil }, func(_ *testing.T, w *world) {
				w.driver.answers(timedOut)
				w.claim("c")
				w.pass(0)
				w.restart()
				w.claim("new")
				w.pass(time.Minute)
				w.calls(0, 0, want)
			})
		})
	}
}

// origin stores a bound claim that can be cloned, and its PersistentVolume.
func (w *world) origin(name string) {
	w.Helper()
	claim := fixture.Claim(name).UID("uid-of-" + name).Class("fast").For(driverName).Bound("pv-of-" + name).Obj()
	w.put(claim)
	w.put(fixture.PV("pv-of-" + name).ProvisionedBy(driverName).Class("fast").BoundTo(claim).Phase(corev1.VolumeBound).Obj())
}

// clone creates a claim with another claim as its source.
func (w *world) clone(name, of string) {
	w.Helper()
	w.put(fixture.Claim(name).UID("uid-of-" + name).Class("fast").For(driverName).FromClaim(of).Obj())
}

// A final error ends an orphaned operation after three deadlines for its kind of source.
func TestSpacingOfFinalErrors(t *testing.T) {
	t.Parallel()
	deadlines := func(cfg *setup) {
		cfg.CreateTimeout = func(req *csi.CreateVolumeRequest) time.Duration {
			if req.GetVolumeContentSource() != nil {
				return time.Minute
			}
			return 20 * time.Second
		}
	}
	script := append([]answer{noAnswer}, slices.Repeat([]answer{final}, 20)...)
	for name, tc := range map[string]struct {
		begin func(w *world)
		end   time.Duration // when the first call begins whose answer counts
	}{
		"a create of an empty volume": {func(w *world) { w.put(fixture.Claim("c").UID("uid-of-c").Class("fast").For(driverName).Obj()) }, 64 * time.Second},
		"a clone":                     {func(w *world) { w.origin("src"); w.clone("c", "src") }, 256 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, deadlines, func(t *testing.T, w *world) {
				w.driver.answers(script...)
				tc.begin(w)
				w.pass(0)
				w.remove(w.live("c"))
				w.pass(tc.end - time.Second)
				if !w.recorded("c") {
					t.Error("ended too soon")
				}
				w.pass(2 * time.Second)
				if w.recorded("c") {
					t.Errorf("not ended after calls at %v", w.driver.at())
				}
			})
		})
	}
}

// The handlers of classes and of claims run independently. So at a start, the event for a class can come after a claim
// was planned with it.
func TestLateEventForAClassDoesNotEndTheBackoff(t *testing.T) {
	inWorld(t, nil, func(t *testing.T, w *world) {
		w.driver.answers(always(noAnswer)...)
		w.claim("c")
		w.pass(0)
		w.c.onClass(t.Context(), nil, w.api.Class("fast"))
		w.pass(0)
		if calls := len(w.driver.at()); calls != 1 {
			t.Errorf("%d calls after an event for the version that was planned with, want 1", calls)
		}
		w.api.tellAgain("storageclasses//fast")
		w.pass(0)
		if calls := len(w.driver.at()); calls != 2 {
			t.Errorf("%d calls after an event for a later version, want 2", calls)
		}
	})
}

func TestOrphanOfALostNodeEndsAfterAnHour(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		node        string
		terminating bool
		readErr     error
		reports     int
	}{
		"local storage":      {node: localNode, reports: 1},
		"storage in a zone":  {node: "a"},
		"a Terminating node": {node: localNode, terminating: true},
		"an unreadable node": {node: localNode, readErr: errors.New("no connection")},
	} {
		t.Run(name, func(t *testing.T) {
			var z zones
			inWorld(t, z.use, func(_ *testing.T, w *world) {
				if tc.terminating || tc.readErr != nil {
					w.intercept("get", "nodes", func(clienttesting.Action) (bool, runtime.Object, error) {
						return true, &corev1.Node{DeletionTimestamp: new(metav1.Now())}, tc.readErr
					})
				}
				w.driver.answers(always(timedOut)...)
				w.claimOn(tc.node)
				w.remove(w.live("c"))
				z.gone.Store(true)

				w.pass(59 * time.Minute)
				w.reports(provisioning.ReportExpired, 0)
				w.pass(7 * time.Minute)
				w.reports(provisioning.ReportExpired, tc.reports)
			})
		})
	}
}

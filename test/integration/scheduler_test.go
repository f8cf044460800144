package integration

import (
	"context"
	"fmt"
	"maps"
	"path"
	"slices"
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	controlplane "github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/kit"
)

// segment returns a topology segment from pairs of key and value. The keys get the prefix of the driver.
func (s *environment) segment(pairs ...string) map[string]string {
	segment := map[string]string{}
	for i := 0; i < len(pairs); i += 2 {
		segment[s.ns+"/"+pairs[i]] = pairs[i+1]
	}
	return segment
}

// startCentral starts a central provisioner, which is not in node deployment.
func (s *environment) startCentral(edit ...func(*kit.Setup)) *instance {
	s.Helper()
	// The driver must report a topology. The segment of the controller's node does not matter.
	return s.start("", memdriver.Config{Topology: s.segment("zone", "controller")}, edit...)
}

// poolLabels returns the label of the nodes for pods of this environment.
func (s *environment) poolLabels() map[string]string { return map[string]string{"pool": s.ns} }

// createPoolNode creates a node with the driver and poolLabels.
func (s *environment) createPoolNode(name string, segment map[string]string) {
	s.Helper()
	s.createNode(name, segment, s.ns)
	// Added last, because the scheduler may place pods from now on.
	s.updateLabels(name, func(labels map[string]string) { maps.Copy(labels, s.poolLabels()) })
}

func (s *environment) updateLabels(node string, change func(labels map[string]string)) {
	s.Helper()
	nodes := s.clients.Core.CoreV1().Nodes()
	if err := controlplane.Modify(s.Context(), node, nodes.Get, nodes.Update, func(live *corev1.Node) { change(live.Labels) }); err != nil {
		s.Fatal(err)
	}
}

// createPod creates a pod that uses a claim, for nodes with these labels.
func (s *environment) createPod(claim string, selector map[string]string) {
	s.Helper()
	pod := &corev1.Pod{
		Namespace: s.ns, Name: "pod-" + claim,
		Spec: corev1.PodSpec{
			Containers:                    []corev1.Container{{Name: "c", Image: "none"}},
			NodeSelector:                  selector,
			TerminationGracePeriodSeconds: new(int64),
			// No controller removes the taint of new nodes.
			Tolerations: []corev1.Toleration{{Operator: corev1.TolerationOpExists}},
			Volumes: []corev1.Volume{{Name: "v",
				PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: claim}}},
		},
	}
	waitForServiceAccount(s.T, s.clients.Core, s.ns)
	controlplane.Create(s.T, s.clients.Core.CoreV1().Pods(s.ns).Create, pod)
	s.Cleanup(func() {
		err := s.clients.Core.CoreV1().Pods(s.ns).Delete(context.WithoutCancel(s.Context()), pod.Name, metav1.DeleteOptions{})
		if err != nil && !apierrors.IsNotFound(err) {
			s.Error(err)
		}
	})
}

// waitScheduled waits until the pod of a claim is scheduled, and returns its node.
func (s *environment) waitScheduled(claim string) string {
	s.Helper()
	node := ""
	await.Until(s.T, "pod of "+claim+" is scheduled", func() bool {
		pod, err := s.clients.Core.CoreV1().Pods(s.ns).Get(s.Context(), "pod-"+claim, metav1.GetOptions{})
		if err != nil {
			s.Fatal(err)
		}
		node = pod.Spec.NodeName
		return node != ""
	})
	return node
}

// segmentsOf returns the segments in the node affinity of a PersistentVolume.
func segmentsOf(pv *corev1.PersistentVolume) []map[string]string {
	var all []map[string]string
	if pv.Spec.NodeAffinity == nil {
		return nil
	}
	for _, term := range pv.Spec.NodeAffinity.Required.NodeSelectorTerms {
		segment := map[string]string{}
		for _, e := range term.MatchExpressions {
			segment[e.Key] = e.Values[0]
		}
		all = append(all, segment)
	}
	return all
}

// wantSegment fails the test unless the volume is accessible from exactly that segment.
func (s *environment) wantSegment(pv *corev1.PersistentVolume, want map[string]string) {
	s.Helper()
	if got := segmentsOf(pv); len(got) != 1 || !maps.Equal(got[0], want) {
		s.Errorf("the volume is in %v, want %v", got, want)
	}
}

// preferredSegment returns the first preferred segment of a call.
func preferredSegment(call memdriver.Call) map[string]string {
	if all := call.Create().GetAccessibilityRequirements().GetPreferred(); len(all) > 0 {
		return all[0].GetSegments()
	}
	return nil
}

// The volume of a claim is created in the zone of its pod.
func TestPodAndVolumeAreInOneZone(t *testing.T) {
	t.Parallel()
	s := newEnvironment(t, lateBinding)
	for _, zone := range []string{"a", "b", "c"} {
		s.createPoolNode(s.nodeName(zone), s.segment("zone", zone))
	}
	mem := s.startCentral()
	s.createClaim(s.claim("c"))
	s.createPod("c", s.segment("zone", "b"))
	if got := s.waitScheduled("c"); got != s.nodeName("b") {
		t.Errorf("the pod is on %s", got)
	}
	s.wantSegment(s.waitBound("c"), s.segment("zone", "b"))
	calls := mem.Calls("CreateVolume")
	if len(calls) != 1 || len(calls[0].Create().GetAccessibilityRequirements().GetRequisite()) != 3 {
		t.Errorf("calls %v, want one with the three zones of the cluster", calls)
	}
}

// If the first selected node has no capacity, the pod is scheduled to the other one, and the volume is created there.
func TestPodIsRescheduledWhenItsNodeIsFull(t *testing.T) {
	t.Parallel()
	s := newEnvironment(t, lateBinding)
	for _, zone := range []string{"a", "b"} {
		s.createPoolNode(s.nodeName(zone), s.segment("zone", zone))
		s.setCapacity(zone, "10Gi")
	}
	s.enableStorageCapacity()
	mem := s.startCentral()
	var full map[string]string // the segment of the first call; guarded by the driver's lock
	mem.Add(memdriver.Rule{Method: "CreateVolume", Code: codes.ResourceExhausted, When: func(call memdriver.Call) bool {
		if full == nil {
			full = preferredSegment(call)
		}
		return maps.Equal(full, preferredSegment(call))
	}})
	claim := s.createClaim(s.claim("c"))
	s.createPod("c", s.poolLabels())
	calls, err := mem.WaitEnded(t.Context(), "CreateVolume", 1)
	if err != nil {
		t.Fatal(err)
	}
	first := preferredSegment(calls[0])[s.ns+"/zone"]
	// The capacity controller would do this. Otherwise the scheduler might select the same node again.
	s.setCapacity(first, "0")
	other := map[string]string{"a": "b", "b": "a"}[first]
	if got := s.waitScheduled("c"); got != s.nodeName(other) {
		t.Errorf("the pod is on %s, want %s", got, s.nodeName(other))
	}
	s.wantSegment(s.waitBound("c"), s.segment("zone", other))
	s.waitForEvent(s.ns, claim.UID, "ProvisioningFailed", "told to fail")
	if n := len(mem.Volumes()); n != 1 {
		t.Errorf("%d volumes", n)
	}
}

// enableStorageCapacity creates a CSIDriver that makes the scheduler check CSIStorageCapacity objects.
func (s *environment) enableStorageCapacity() {
	s.Helper()
	csiDriver := &storagev1.CSIDriver{Name: s.ns, Spec: storagev1.CSIDriverSpec{StorageCapacity: new(true), AttachRequired: new(false)}}
	controlplane.Create(s.T, s.clients.Core.StorageV1().CSIDrivers().Create, csiDriver)
	s.Cleanup(func() {
		_ = s.clients.Core.StorageV1().CSIDrivers().Delete(context.WithoutCancel(s.Context()), s.ns, metav1.DeleteOptions{}) // Leftover objects do not affect other tests.
	})
}

// setCapacity publishes the capacity of a zone.
func (s *environment) setCapacity(zone, size string) {
	s.Helper()
	capacities := s.clients.Core.StorageV1().CSIStorageCapacities(s.ns)
	object := &storagev1.CSIStorageCapacity{
		Name: zone, StorageClassName: s.ns, Capacity: new(resource.MustParse(size)),
		NodeTopology: &metav1.LabelSelector{MatchLabels: s.segment("zone", zone)},
	}
	_, err := capacities.Create(s.Context(), object, metav1.CreateOptions{})
	if apierrors.IsAlreadyExists(err) {
		err = controlplane.Modify(s.Context(), zone, capacities.Get, capacities.Update, func(live *storagev1.CSIStorageCapacity) {
			live.Capacity = object.Capacity
		})
	}
	if err != nil {
		s.Fatal(err)
	}
}

// The selected node is deleted before it has its topology labels. The claim is rescheduled.
func TestPodIsRescheduledWhenItsNodeIsDeleted(t *testing.T) {
	t.Parallel()
	s := newEnvironment(t, lateBinding)
	bad, good := s.nodeName("bad"), s.nodeName("good")
	s.createPoolNode(bad, s.segment("zone", "a"))
	s.updateLabels(bad, func(labels map[string]string) { delete(labels, s.ns+"/zone") })
	mem := s.startCentral()
	claim := s.createClaim(s.claim("c"))
	s.createPod("c", s.poolLabels())
	s.waitForEvent(s.ns, claim.UID, "ProvisioningFailed", bad, s.ns+"/zone")
	s.createPoolNode(good, s.segment("zone", "b"))
	s.deleteNode(t.Context(), bad)
	if got := s.waitScheduled("c"); got != good {
		t.Errorf("the pod is on %s, want %s", got, good)
	}
	s.wantSegment(s.waitBound("c"), s.segment("zone", "b"))
	if n := len(mem.Calls("CreateVolume")); n != 1 {
		t.Errorf("%d calls of CreateVolume, want one", n)
	}
}

// The allowedTopologies of the class have a provider but no zone. With --keep-node-topology the volume is created in the
// zone of the pod, because the preferred segment has all keys of its node.
func TestKeepNodeTopology(t *testing.T) {
	t.Parallel()
	for _, keep := range []bool{false, true} {
		t.Run(fmt.Sprintf("keep-node-topology=%v", keep), func(t *testing.T) {
			t.Parallel()
			s := newEnvironment(t, lateBinding)
			class := fixture.Class(s.ns+"-cloud").Provisioner(s.ns).WaitForFirstConsumer().Allow(s.ns+"/provider", "cloud").Obj()
			controlplane.Create(t, s.clients.Core.StorageV1().StorageClasses().Create, class)
			for _, zone := range []string{"a", "b", "c"} {
				s.createPoolNode(s.nodeName(zone), s.segment("provider", "cloud", "zone", zone))
			}
			s.createPoolNode(s.nodeName("other"), s.segment("provider", "other", "zone", "b"))
			mem := s.startCentral(func(cfg *kit.Setup) { cfg.Settings.KeepNodeTopology = keep })
			s.createClaim(s.claim("c").Class(class.Name))
			s.createPod("c", s.segment("provider", "cloud", "zone", "b"))
			pv := s.waitBound("c")
			call := mem.Calls("CreateVolume")[0]
			if !keep {
				// The request has no zone, so the volume may be in any.
				want := s.segment("provider", "cloud")
				if got := preferredSegment(call); !maps.Equal(got, want) {
					t.Errorf("preferred %v, want %v", got, want)
				}
				return
			}
			want := s.segment("provider", "cloud", "zone", "b")
			if got := preferredSegment(call); !maps.Equal(got, want) {
				t.Errorf("preferred %v, want %v", got, want)
			}
			requisite := call.Create().GetAccessibilityRequirements().GetRequisite()
			if len(requisite) != 3 || slices.ContainsFunc(requisite, func(topology *csi.Topology) bool { return topology.GetSegments()[s.ns+"/provider"] != "cloud" }) {
				t.Errorf("requisite %v, want the three zones of the provider", requisite)
			}
			s.wantSegment(pv, want)
			if got := s.waitScheduled("c"); got != s.nodeName("b") {
				t.Errorf("the pod is on %s", got)
			}
		})
	}
}

// If the selected node changes before CreateVolume, the volume is created for the new node.
func TestVolumeFollowsTheSelectedNode(t *testing.T) {
	t.Parallel()
	for _, strict := range []bool{false, true} {
		t.Run(fmt.Sprintf("strict-topology=%v", strict), func(t *testing.T) {
			t.Parallel()
			s := newEnvironment(t, lateBinding, withSecret("late"))
			for _, zone := range []string{"a", "b"} {
				s.createNode(s.nodeName(zone), s.segment("zone", zone), s.ns)
			}
			// Without retries each attempt follows an update, so the test knows its state.
			mem := s.startCentral(func(cfg *kit.Setup) {
				cfg.Settings.StrictTopology, cfg.RetryStart, cfg.RetryMax = strict, time.Hour, time.Hour
			})
			claim := s.createClaim(s.claim("c").SelectedNode(s.nodeName("a")))
			s.waitForEvent(s.ns, claim.UID, "ProvisioningFailed", "secret")
			annotate := func(key, value string) {
				s.updateClaim("c", func(live *corev1.PersistentVolumeClaim) bool {
					live.Annotations[key] = value
					return true
				})
			}
			set := func(key, value string) {
				annotate(key, value)
				await.Until(t, "the update is cached", func() bool { return mem.caches.Claim(s.ns, "c").Annotations[key] == value })
			}
			tries := func() int {
				return s.requests.count(func(r request) bool { return path.Base(r.path) == "late" && r.verb == "GET" })
			}
			set(wellknown.AnnSelectedNode, s.nodeName("b"))
			// After another attempt no earlier one is in progress.
			before := tries()
			set("example.com/again", "1")
			await.Until(t, "another attempt without the secret", func() bool { return tries() > before })
			secret := fixture.Secret(s.ns, "late", map[string]string{"user": "u"})
			controlplane.Create(t, s.clients.Core.CoreV1().Secrets(s.ns).Create, secret)
			annotate("example.com/again", "2") // the cache drops it as soon as the claim is bound
			s.wantSegment(s.waitBound("c"), s.segment("zone", "b"))
			calls := mem.Calls("CreateVolume")
			if len(calls) != 1 || !maps.Equal(preferredSegment(calls[0]), s.segment("zone", "b")) {
				t.Errorf("calls %v, want one for zone b", calls)
			}
			if n := len(calls[0].Create().GetAccessibilityRequirements().GetRequisite()); strict && n != 1 {
				t.Errorf("%d requisite segments, want one", n)
			}
		})
	}
}

// The process restarts during CreateVolume and the selected node is deleted. The claim keeps its node, and the request is
// repeated for the same segment.
func TestCreateContinuesWithoutItsNode(t *testing.T) {
	t.Parallel()
	s := newEnvironment(t, lateBinding)
	for _, zone := range []string{"a", "b"} {
		s.createNode(s.nodeName(zone), s.segment("zone", zone), s.ns)
	}
	first := s.startCentral()
	first.Add(memdriver.Fail("CreateVolume", codes.Aborted, 0))
	s.createClaim(s.claim("c").SelectedNode(s.nodeName("b")))
	if _, err := first.WaitEnded(t.Context(), "CreateVolume", 1); err != nil {
		t.Fatal(err)
	}
	first.stop()
	request := first.Calls("CreateVolume")[0].Create()
	s.deleteNode(t.Context(), s.nodeName("b"))
	second := s.startCentral()
	s.wantSegment(s.waitBound("c"), s.segment("zone", "b"))
	calls := second.Calls("CreateVolume")
	if len(calls) != 1 || calls[0].Key != request.GetName() || !maps.Equal(preferredSegment(calls[0]), s.segment("zone", "b")) {
		t.Errorf("calls %v, want one of the same name for zone b", calls)
	}
	if got := s.selectedNode("c"); got != s.nodeName("b") {
		t.Errorf("the claim is for node %q", got)
	}
}

// Nodes may have different topology keys. With immediate binding the requisite segments have each node's own keys. Nodes without the
// driver are ignored.
func TestTopologyKeysPerNode(t *testing.T) {
	t.Parallel()
	s := newEnvironment(t)
	for _, zone := range []string{"a", "b", "c"} {
		s.createNode(s.nodeName(zone), s.segment("zone", zone), s.ns)
	}
	s.createNode(s.nodeName("d"), s.segment("zone", "a", "rack", "r"), s.ns)
	s.createNode(s.nodeName("e"), s.segment("zone", "e"), s.ns+".other")
	mem := s.startCentral()
	for n := range 6 {
		s.createClaim(s.claim(fmt.Sprintf("c-%d", n)))
	}
	calls, err := mem.WaitEnded(t.Context(), "CreateVolume", 6)
	if err != nil {
		t.Fatal(err)
	}
	for _, call := range calls {
		var got []string
		for _, topology := range call.Create().GetAccessibilityRequirements().GetRequisite() {
			got = append(got, fmt.Sprint(topology.GetSegments()))
		}
		want := []string{
			fmt.Sprint(s.segment("zone", "a")), fmt.Sprint(s.segment("zone", "b")), fmt.Sprint(s.segment("zone", "c")),
			fmt.Sprint(s.segment("zone", "a", "rack", "r")),
		}
		if !slices.Equal(got, want) {
			t.Errorf("requisite %v, want %v", got, want)
		}
	}
}

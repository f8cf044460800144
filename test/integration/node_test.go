package integration

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/nodedeployment"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	controlplane "github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/kit"
)

func newContention(t *testing.T, base, limit time.Duration) *nodedeployment.Contention {
	t.Helper()
	contention, err := nodedeployment.NewContention(nodedeployment.ContentionConfig{Base: base, Max: limit, Random: rand.Float64})
	if err != nil {
		t.Fatal(err)
	}
	return contention
}

// accessibleHosts returns the hosts in the node affinity of a PersistentVolume.
func accessibleHosts(pv *corev1.PersistentVolume) []string {
	var hosts []string
	for _, segment := range segmentsOf(pv) {
		hosts = slices.AppendSeq(hosts, maps.Values(segment))
	}
	return hosts
}

// Twenty nodes contend for a hundred claims with immediate binding, and each deletes its own volumes. The test runs alone:
// with the race detector, its twenty sidecars leave no CPU to the other tests of this process.
func TestManyNodesContendForManyClaims(t *testing.T) {
	controlplane.Long(t, "twenty sidecars and their delays")
	const nodes, claims = 20, 100
	s := newEnvironment(t)
	var instances []*instance
	for n := range nodes {
		instances = append(instances, s.startOnNode(s.nodeName(fmt.Sprint(n)), memdriver.Config{}, func(cfg *kit.Setup) {
			cfg.Node.Contention = newContention(t, 2*time.Second, 6*time.Second)
		}))
	}
	want := map[string]string{} // volume name → claim
	for n := range claims {
		claim := s.createClaim(s.claim(fmt.Sprintf("c-%d", n)))
		want["pvc-"+string(claim.UID)] = claim.Name
	}
	createdBy := map[string]string{} // volume name → node
	for _, name := range want {
		pv := s.waitBound(name)
		if claim := s.getClaim(name); len(accessibleHosts(pv)) != 1 || accessibleHosts(pv)[0] != claim.Annotations[wellknown.AnnSelectedNode] {
			t.Errorf("claim %s was taken by node %q, and its volume is in %v", name, claim.Annotations[wellknown.AnnSelectedNode], accessibleHosts(pv))
		}
	}
	busy := 0
	for _, i := range instances {
		volumes := i.Volumes()
		if len(volumes) > 0 {
			busy++
		}
		for _, volume := range volumes {
			if other, twice := createdBy[volume.Name]; twice {
				t.Errorf("volume %s was created by %s and by %s", volume.Name, other, i.node)
			}
			createdBy[volume.Name] = i.node
		}
		if calls := i.Calls("CreateVolume"); len(calls) != len(volumes) {
			t.Errorf("%s: %d calls for %d volumes:%s", i.node, len(calls), len(volumes), repeatedCalls(calls))
		}
	}
	if got, want := slices.Sorted(maps.Keys(createdBy)), slices.Sorted(maps.Keys(want)); !slices.Equal(got, want) {
		t.Errorf("volumes %v, want %v", got, want)
	}
	conflicts, writes := s.requests.count(isClaimRequest("PUT", 409)), s.requests.count(isClaimRequest("PUT", 200))
	t.Logf("%d nodes contended for %d claims: %d conflicts, %d successful writes of claims, %d nodes with volumes", nodes, claims, conflicts, writes, busy)
	if writes != claims {
		t.Errorf("%d writes for %d claims, want one each", writes, claims)
	}

	for _, name := range want {
		s.deleteClaim(name)
	}
	for volume := range want {
		await.Until(t, volume+" is deleted", func() bool { return s.getPV(volume) == nil })
	}
	for _, i := range instances {
		if left := i.Volumes(); len(left) > 0 {
			t.Errorf("%s still has the volumes %v", i.node, left)
		}
	}
}

// repeatedCalls lists the calls for volumes with more than one call.
func repeatedCalls(calls []memdriver.Call) string {
	times := map[string]int{}
	for _, call := range calls {
		times[call.Key]++
	}
	var b strings.Builder
	for _, call := range calls {
		if times[call.Key] > 1 {
			b.WriteString("\n" + call.String())
		}
	}
	return b.String()
}

// The instance of its node deletes a volume. Other instances neither call their driver nor count a deletion.
func TestVolumeIsDeletedByItsNode(t *testing.T) {
	t.Parallel()
	s := newEnvironment(t)
	ours := s.startOnNode(s.nodeName("a"), memdriver.Config{})
	s.createClaim(s.claim("c"))
	pv := s.waitBound("c")
	other := s.startOnNode(s.nodeName("b"), memdriver.Config{})
	deletion, release := memdriver.Block("DeleteVolume")
	ours.Add(deletion)
	defer release()
	s.deleteClaim("c")
	if _, err := ours.WaitStarted(t.Context(), "DeleteVolume", 1); err != nil {
		t.Fatal(err)
	}
	// When this claim is bound, the other instance has seen the released PersistentVolume.
	s.createClaim(s.claim("later").SelectedNode(other.node))
	s.waitBound("later")
	release()
	await.Until(t, "PersistentVolume is deleted", func() bool { return s.getPV(pv.Name) == nil })
	if calls := other.Calls("DeleteVolume"); len(calls) != 0 {
		t.Errorf("the other node called its driver: %v", calls)
	}
	if got := metricSum(t, other, "controller_persistentvolume_delete_total"); got != 0 {
		t.Errorf("the other node counts %v deletions", got)
	}
	// The metric changes after the object is deleted.
	await.Until(t, "its own node counts one deletion", func() bool { return metricSum(t, ours, "controller_persistentvolume_delete_total") == 1 })
	if events := s.eventsOf("default", pv.UID); len(events) != 0 {
		t.Errorf("events about an ordinary deletion: %v", events)
	}
}

// metricSum returns the sum of a metric over all its labels.
func metricSum(t *testing.T, i *instance, metric string) float64 {
	t.Helper()
	families, err := i.registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	sum := 0.0
	for _, family := range families {
		if family.GetName() == metric {
			for _, m := range family.GetMetric() {
				sum += m.GetCounter().GetValue() + m.GetGauge().GetValue()
			}
		}
	}
	return sum
}

// If CreateVolume fails for lack of capacity, the node releases the claim, and another node takes it.
func TestFullNodeReleasesTheClaim(t *testing.T) {
	t.Parallel()
	s := newEnvironment(t)
	// At first GetCapacity reports capacity although CreateVolume fails.
	full := s.startOnNode(s.nodeName("full"), memdriver.Config{})
	full.Add(memdriver.Fail("CreateVolume", codes.ResourceExhausted, 0))
	claim := s.createClaim(s.claim("c"))
	if _, err := full.WaitEnded(t.Context(), "CreateVolume", 1); err != nil {
		t.Fatal(err)
	}
	full.Change(func(cfg *memdriver.Config) { cfg.CapacityBytes = 1 })
	free := s.startOnNode(s.nodeName("free"), memdriver.Config{})
	if got := accessibleHosts(s.waitBound("c")); !slices.Equal(got, []string{free.node}) {
		t.Errorf("the volume is in %v, want %s", got, free.node)
	}
	if n := len(full.Volumes()) + len(free.Volumes()); n != 1 {
		t.Errorf("%d volumes", n)
	}
	s.waitForEvent(s.ns, claim.UID, "ProvisioningFailed", "told to fail")
}

// While GetCapacity reports no capacity, the sidecar writes no claims and no events, does not protect the source of the clone and
// does not read the secret. When there is capacity, the claim is provisioned by a retry.
func TestCapacityCheckHasNoSideEffects(t *testing.T) {
	t.Parallel()
	s := newEnvironment(t, withSecret("credentials"))
	secret := fixture.Secret(s.ns, "credentials", map[string]string{"user": "u"})
	controlplane.Create(t, s.clients.Core.CoreV1().Secrets(s.ns).Create, secret)
	node := s.startOnNode(s.nodeName("a"), memdriver.Config{})
	s.createClaim(s.claim("source"))
	pv := s.waitBound("source")
	await.Until(t, "the caches know where the source is", func() bool {
		return node.caches.PV(pv.Name) != nil && node.caches.Claim(s.ns, "source").Spec.VolumeName == pv.Name
	})
	node.Change(func(cfg *memdriver.Config) { cfg.CapacityBytes = 1 })
	node.ForgetCalls()
	readsSecret := func(r request) bool { return strings.Contains(r.path, "/secrets/") && r.verb == "GET" }
	secrets, writes := s.requests.count(readsSecret), s.requests.count(isClaimRequest("PUT", 200))

	clone := s.createClaim(s.claim("clone").FromClaim("source"))
	calls, err := node.WaitEnded(t.Context(), "GetCapacity", 4)
	if err != nil {
		t.Fatal(err)
	}
	for _, call := range calls {
		if text := fmt.Sprint(call.Request); strings.Contains(text, "csi.storage.k8s.io/") {
			t.Errorf("GetCapacity has a reserved parameter: %s", text)
		}
	}
	if n := len(node.Calls("CreateVolume")); n != 0 {
		t.Errorf("%d calls of CreateVolume", n)
	}
	if slices.Contains(s.getClaim("source").Finalizers, wellknown.FinalizerCloneSource) {
		t.Error("the source has a finalizer")
	}
	if n := s.requests.count(readsSecret) - secrets; n != 0 {
		t.Errorf("the secret was read %d times", n)
	}
	if n := s.requests.count(isClaimRequest("PUT", 200)) - writes; n != 0 {
		t.Errorf("%d writes of claims", n)
	}
	if events := s.eventsOf(s.ns, clone.UID); slices.ContainsFunc(events, func(line string) bool { return !strings.HasPrefix(line, "ExternalProvisioning") }) {
		t.Errorf("events: %v", events)
	}

	node.Change(func(cfg *memdriver.Config) { cfg.CapacityBytes = 1 << 40 })
	s.waitBound("clone")
	if !slices.Contains(s.getClaim("source").Finalizers, wellknown.FinalizerCloneSource) {
		t.Error("the source of the clone has no finalizer")
	}
}

// A claim with its class only in the beta annotation is provisioned.
func TestBetaClassAnnotationInNodeDeployment(t *testing.T) {
	t.Parallel()
	s := newEnvironment(t)
	node := s.startOnNode(s.nodeName("a"), memdriver.Config{})
	s.createClaim(fixture.Claim("c").Namespace(s.ns).Annotation(wellknown.AnnBetaStorageClass, s.ns))
	if got := accessibleHosts(s.waitBound("c")); !slices.Equal(got, []string{node.node}) {
		t.Errorf("the volume is in %v, want %s", got, node.node)
	}
	if claim := s.getClaim("c"); claim.Spec.StorageClassName != nil {
		t.Errorf("the API server has set the class %q, want it only in the annotation", *claim.Spec.StorageClassName)
	}
}

// After a restart the instance of its node finishes an operation, also if the claim was deleted.
func TestOperationIsFinishedByItsNode(t *testing.T) {
	t.Parallel()
	s := newEnvironment(t)
	other := s.startOnNode(s.nodeName("other"), memdriver.Config{})
	node := s.nodeName("own")
	first := s.startOnNode(node, memdriver.Config{}, func(cfg *kit.Setup) { cfg.RetryStart, cfg.RetryMax = time.Hour, time.Hour })
	first.Add(memdriver.Fail("CreateVolume", codes.DeadlineExceeded, 0))
	claim := s.createClaim(s.claim("c").SelectedNode(node))
	if _, err := first.WaitEnded(t.Context(), "CreateVolume", 1); err != nil {
		t.Fatal(err)
	}
	first.stop()
	s.deleteClaim("c")
	second := s.startOnNode(node, memdriver.Config{})
	if _, err := second.WaitEnded(t.Context(), "DeleteVolume", 1); err != nil {
		t.Fatal(err)
	}
	await.Until(t, "PersistentVolume is deleted", func() bool { return s.getPV("pvc-"+string(claim.UID)) == nil })
	if calls := second.Calls("CreateVolume"); len(calls) != 1 || calls[0].Key != "pvc-"+string(claim.UID) {
		t.Errorf("calls of the second process: %v", calls)
	}
	if calls := other.Calls("CreateVolume"); len(calls) != 0 {
		t.Errorf("the other node made calls: %v", calls)
	}
}

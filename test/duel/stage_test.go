package duel

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/cluster"
	"github.com/csi-sidecars/external-provisioner/test/fixture"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/sidecar"
)

const (
	// Incidents befall the first claim. The second one lives through the story.
	firstClaim, secondClaim = "data-0", "data-1"
	// sourceClaim is what they are clones of, if the backend is about copies.
	sourceClaim = "source"

	tick = 100 * time.Millisecond
)

type node struct{ name, segment string }

// stage plays one story, as its users, administrator and scheduler. One goroutine uses it.
type stage struct {
	*sidecar.World
	story
	t    *testing.T
	seen view

	sidecars  []*sidecar.Sidecar // the last one runs
	class     string
	tier      string
	living    map[string]*corev1.PersistentVolumeClaim // as they were created
	nodes     []node                                   // all that have joined, the oldest first
	gone      int                                      // how many of them have left
	endOutage func()                                   // nil without one

	turn       int // of the scheduler
	scheduleAt time.Time

	data map[string]types.UID // the claim that needs the data, by volume ID
	made map[string][]string  // volume IDs by volume name

	timeline strings.Builder
}

func newStage(t *testing.T, c *cluster.Cluster, seen view, plot story) *stage {
	t.Helper()
	s := &stage{
		story: plot, t: t, seen: seen, tier: "standard",
		living: map[string]*corev1.PersistentVolumeClaim{}, data: map[string]types.UID{}, made: map[string][]string{},
	}
	t.Log(plot)
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("%s\n%sTo repeat it: DUEL_SEEDS=%d make test-e2e TESTARGS='-run TestStories'", plot, &s.timeline, plot.seed)
		}
	})
	s.World = sidecar.NewWorld(t, c, memdriver.Config{Habits: plot.backend.habits})
	return s
}

var effects = map[incident]func(*stage){
	classMistyped:    func(s *stage) { s.replaceClass(mistyped) },
	classChanged:     func(s *stage) { s.replaceClass("after-" + strings.Replace(s.tier, mistyped, "a-typo", 1)) },
	classReinstalled: func(s *stage) { s.replaceClass(s.tier) },
	soldOut:          (*stage).sellOut,
	outage:           (*stage).beginOutage,
	recovery:         (*stage).recoverBackend,
	sidecarKilled:    func(s *stage) { s.running().Kill(); s.startSidecar() },
	sidecarStopped:   func(s *stage) { s.stopSidecar(); s.startSidecar() },
	driverRestarted:  func(s *stage) { s.check(s.Driver.Restart()) },
	claimDeleted:     func(s *stage) { s.deleteClaim(firstClaim) },
	claimRenewed:     func(s *stage) { s.renewClaim(firstClaim) },
	nodeAdded:        func(s *stage) { s.addNode("") },
	nodeReplaced:     func(s *stage) { s.addNode(s.nodes[s.gone].segment); s.removeOldestNode() },
	nodeMoved:        func(s *stage) { s.addNode(""); s.removeOldestNode() },
}

func (s *stage) play() {
	s.setUp()
	for i, st := range s.steps {
		if st.incident != "" {
			s.note("%s", st.incident)
			effects[st.incident](s)
		}
		if i == 0 {
			s.createClaim(firstClaim)
			s.createClaim(secondClaim)
			s.await(s.notRequested)
		}
		for end := time.Now().Add(st.pause); time.Now().Before(end); time.Sleep(tick) {
			s.live()
		}
	}

	s.note("all is repaired")
	s.recoverBackend()
	if s.tier == mistyped {
		effects[classChanged](s)
	}
	s.await(s.unserved)
	// Data is at risk until all that earlier claims have left is cleaned up.
	s.await(s.unsettled)

	s.note("the claims are deleted")
	s.deleteClaim(firstClaim)
	s.deleteClaim(secondClaim)
	s.await(func() []string { return slices.Concat(s.unsettled(), s.leaked()) })
}

func (s *stage) setUp() {
	if s.backend.reach != everywhere {
		s.addNode("")
		s.Driver.Change(func(cfg *memdriver.Config) { cfg.Topology = s.segmentOf(s.nodes[0]) })
	}
	s.createClass()
	s.startSidecar()
	if s.backend.habits.CopyBesideSource {
		s.createClaim(sourceClaim)
		s.await(s.unserved)
	}
	if s.slow {
		s.Driver.Change(func(cfg *memdriver.Config) { cfg.Habits.MakingTime = time.Hour })
	}
}

// await lets life go on until nothing is pending. It fails the test with what is left after sidecar.Patience.
func (s *stage) await(pending func() []string) {
	s.t.Helper()
	for end := time.Now().Add(sidecar.Patience); ; time.Sleep(tick) {
		s.live()
		left := pending()
		if len(left) == 0 {
			return
		}
		if time.Now().After(end) {
			s.t.Fatalf("after %s:\n%s", sidecar.Patience, strings.Join(left, "\n"))
		}
	}
}

// live does what the scheduler and the applications do all the time, and checks the promises that hold at any time.
func (s *stage) live() {
	if !s.running().Running() {
		s.t.Fatal("the sidecar has ended by itself")
	}
	s.schedule()
	s.useVolumes()
	s.countVolumes()
}

func (s *stage) note(format string, args ...any) {
	fmt.Fprintf(&s.timeline, "%s %s\n", time.Now().Format("15:04:05.000"), fmt.Sprintf(format, args...))
}

func (s *stage) check(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *stage) running() *sidecar.Sidecar { return s.sidecars[len(s.sidecars)-1] }

// startSidecar starts the next process of the pod. With an event for each attempt, its quick retries would use up what
// client-go's spam filter allows a claim.
func (s *stage) startSidecar() {
	o := s.Options("--timeout=1m", "--create-timeout="+spacing.String(), "--clone-timeout="+spacing.String(),
		"--retry-interval-start=250ms", "--extra-create-metadata", "--quiet-events", "-v=2",
		fmt.Sprint("--immediate-topology=", s.backend.reach != everywhere))
	o.Env = []string{"POD_NAME=" + s.Namespace}
	s.sidecars = append(s.sidecars, sidecar.Start(s.t, o))
	s.running().MustBeReady(s.t)
}

func (s *stage) stopSidecar() {
	s.running().Terminate()
	if code := s.running().Exits(s.t, sidecar.Patience); code != 0 {
		s.t.Fatalf("exit code %d after SIGTERM", code)
	}
}

func (s *stage) sellOut() {
	s.Driver.Change(func(cfg *memdriver.Config) {
		if s.backend.reach == oneNode {
			cfg.Habits.Full = s.segmentOf(s.nodes[0])
		} else {
			cfg.Habits.SoldOut = s.segmentOf(s.nodes[0])
		}
	})
}

func (s *stage) beginOutage() {
	if s.endOutage == nil {
		creates := s.backend.outage
		creates.Method = "CreateVolume"
		s.endOutage = s.Driver.Add(creates, memdriver.Fail("DeleteVolume", codes.Unavailable, 0))
	}
}

func (s *stage) recoverBackend() {
	if s.endOutage != nil {
		s.endOutage()
		s.endOutage = nil
	}
	s.Driver.Change(func(cfg *memdriver.Config) { cfg.Habits = s.backend.habits })
}

func (s *stage) createClass() {
	class := fixture.Class("c").Parameter(tierKey, s.tier)
	if s.late {
		class.WaitForFirstConsumer()
	}
	if s.retain {
		class.Policy(corev1.PersistentVolumeReclaimRetain)
	}
	if key := s.backend.habits.DirectoryParameter; key != "" {
		class.Parameter(key, "${pvc.metadata.namespace}/${pvc.metadata.name}")
	}
	s.class = s.Class(s.t, class)
}

func (s *stage) replaceClass(tier string) {
	s.check(s.Client.StorageV1().StorageClasses().Delete(s.t.Context(), s.class, metav1.DeleteOptions{}))
	s.tier = tier
	s.createClass()
}

func (s *stage) createClaim(name string) {
	claim := fixture.Claim(name).Class(s.class)
	if s.living[sourceClaim] != nil {
		claim.FromClaim(sourceClaim)
	}
	s.living[name] = s.Claim(s.t, claim)
	s.note("claim %s wants volume %s", name, volumeName(s.living[name]))
}

func volumeName(claim *corev1.PersistentVolumeClaim) string { return "pvc-" + string(claim.UID) }

// deleteClaim deletes the claim if it exists, and waits until it is gone.
func (s *stage) deleteClaim(name string) {
	claim := s.living[name]
	if claim == nil {
		return
	}
	delete(s.living, name)
	if !s.retain {
		maps.DeleteFunc(s.data, func(_ string, owner types.UID) bool { return owner == claim.UID })
	}
	s.DeleteClaim(s.t, name)
	sidecar.Eventually(s.t, "claim "+name+" is gone", func(ctx context.Context) (bool, error) {
		_, err := s.Client.CoreV1().PersistentVolumeClaims(s.Namespace).Get(ctx, name, metav1.GetOptions{})
		return err != nil, sidecar.IgnoreNotFound(err)
	})
}

func (s *stage) renewClaim(name string) {
	s.deleteClaim(name)
	s.createClaim(name)
}

// segmentOf returns the topology of a node. The key is the story's own, so that no other story's nodes count.
func (s *stage) segmentOf(n node) map[string]string {
	return map[string]string{"example.com/segment-of-" + s.Namespace: n.segment}
}

// addNode adds a node in the zone, or in a new one if that is empty. With local disks, each node is a segment.
func (s *stage) addNode(zone string) {
	n := node{name: fmt.Sprint(s.Namespace, "-node-", len(s.nodes)), segment: zone}
	if s.backend.reach == oneNode {
		n.segment = n.name
	} else if zone == "" {
		n.segment = fmt.Sprint("zone-", len(s.nodes))
	}
	s.nodes = append(s.nodes, n)
	cluster.Create(s.t, s.Client.CoreV1().Nodes().Create, fixture.Node(n.name, s.segmentOf(n)))
	cluster.Create(s.t, s.Client.StorageV1().CSINodes().Create, fixture.CSINode(n.name, s.Driver.Name(), s.segmentOf(n)))
	s.t.Cleanup(func() { _ = s.deleteNode(context.WithoutCancel(s.t.Context()), n) }) // it may be gone
}

func (s *stage) removeOldestNode() {
	n := s.nodes[s.gone]
	s.gone++
	s.check(s.deleteNode(s.t.Context(), n))
	if s.backend.reach == oneNode { // the controller waits for the node's agent
		s.Driver.Add(memdriver.Rule{Method: "CreateVolume", Hang: true, When: func(call memdriver.Call) bool {
			preferred := call.Create().GetAccessibilityRequirements().GetPreferred()
			return len(preferred) > 0 && slices.Contains(slices.Collect(maps.Values(preferred[0].GetSegments())), n.segment)
		}})
	}
}

func (s *stage) deleteNode(ctx context.Context, n node) error {
	if err := s.Client.CoreV1().Nodes().Delete(ctx, n.name, metav1.DeleteOptions{}); err != nil {
		return err
	}
	return s.Client.StorageV1().CSINodes().Delete(ctx, n.name, metav1.DeleteOptions{})
}

// schedule selects the nodes in turn for claims that have none.
func (s *stage) schedule() {
	if !s.late || time.Now().Before(s.scheduleAt) {
		return
	}
	for _, name := range slices.Sorted(maps.Keys(s.living)) {
		claim := s.seen.current(s.living[name])
		if claim == nil || claim.Spec.VolumeName != "" || claim.Annotations[wellknown.AnnSelectedNode] != "" {
			continue
		}
		n := s.nodes[s.gone+s.turn%(len(s.nodes)-s.gone)]
		claim = claim.DeepCopy()
		claim.Annotations[wellknown.AnnSelectedNode] = n.name
		_, err := s.Client.CoreV1().PersistentVolumeClaims(s.Namespace).Update(s.t.Context(), claim, metav1.UpdateOptions{})
		if apierrors.IsConflict(err) {
			continue
		}
		s.check(err)
		s.note("claim %s is scheduled to %s in %s", name, n.name, n.segment)
		s.turn, s.scheduleAt = s.turn+1, time.Now().Add(spacing/2)
	}
}

package duel

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

const (
	// Most incidents befall only the first claim, and the second one lives through them.
	firstClaim, secondClaim = "data-0", "data-1"
	// sourceClaim is what they are copies of, if they have an origin.
	sourceClaim, snapshot = "source", "backup"

	tick = 100 * time.Millisecond
)

// stage plays one story, as its users, administrator and scheduler. One goroutine uses it.
type stage struct {
	*sidecar.World
	story // The administrator changes its options.
	t     *testing.T
	seen  *view

	sidecars  []*sidecar.Sidecar // the last one runs
	pods      int                // how many were replaced
	class     string
	hasClass  bool
	hasSecret bool
	tier      string
	renamed   bool                                     // the class has the server's other name
	unique    bool                                     // the class gives each volume its own directory
	living    map[string]*corev1.PersistentVolumeClaim // as they were created
	nodes     []node                                   // all that have joined, the oldest first
	gone      int                                      // how many of them have left
	endOutage func()                                   // nil without one

	turn       int // of the scheduler
	scheduleAt time.Time

	data        map[file]written
	writers     map[types.UID]bool     // the claims that have written their files
	usedBy      map[string]string      // the PersistentVolume through which a volume was written to, by volume ID
	made        map[string][]string    // volume IDs by volume name
	reprieves   map[reprieve]time.Time // with the time at which each was first seen
	hadDelay    bool                   // the story began with a delete delay
	delaysEnded time.Time              // when the administrator did that; zero before

	timeline strings.Builder
}

func newStage(t *testing.T, c *cluster.Cluster, seen *view, plot story) *stage {
	t.Helper()
	s := &stage{
		story: plot, t: t, seen: seen, tier: "standard", living: map[string]*corev1.PersistentVolumeClaim{},
		data: map[file]written{}, writers: map[types.UID]bool{}, usedBy: map[string]string{},
		made: map[string][]string{}, reprieves: map[reprieve]time.Time{}, hadDelay: plot.delay > 0,
	}
	t.Log(plot)
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("%s\n%sTo repeat it: DUEL_SEEDS=%d make test-e2e TESTARGS='-run TestStories'", plot, &s.timeline, plot.seed)
		}
	})
	s.World = sidecar.NewWorld(t, c, memdriver.Config{Habits: plot.backend.habits, Dir: t.TempDir()})
	t.Cleanup(s.removeClass)
	return s
}

var effects = map[incident]func(*stage){
	classMistyped:    func(s *stage) { s.replaceClass(mistyped) },
	classChanged:     (*stage).changeTier,
	classReinstalled: func(s *stage) { s.replaceClass(s.tier) },
	classRemoved:     (*stage).removeClass,
	classMadeUnique:  (*stage).makeDirectoriesUnique,
	soldOut:          (*stage).sellOut,
	outage:           (*stage).beginOutage,
	recovery:         (*stage).recoverBackend,
	served:           (*stage).repairAndServe,
	sidecarKilled:    func(s *stage) { s.running().Kill(); s.startSidecar() },
	sidecarStopped:   (*stage).rollOut,
	driverRestarted:  func(s *stage) { s.check(s.Driver.Restart()) },
	claimDeleted:     func(s *stage) { s.deleteClaim(firstClaim) },
	claimRenewed:     func(s *stage) { s.renewClaim(firstClaim) },
	claimReapplied:   (*stage).reapplyDuringDeletion,
	claimOvertaken:   (*stage).deleteBesideSuccessor,
	serverRenamed:    (*stage).renameServer,
	deletionUndone:   (*stage).deleteAndUndo,
	delayDropped:     func(s *stage) { s.delay = 0; s.replaceClass(s.tier); s.rollOut() },
	sourceDeleted:    func(s *stage) { s.deleteClaim(firstClaim); s.beginToDelete(sourceClaim) },
	secretDeleted:    func(s *stage) { s.removeSecret(); s.deleteClaim(firstClaim); s.deleteClaim(secondClaim) },
	nodeAdded:        func(s *stage) { s.addNode("") },
	nodeReplaced:     func(s *stage) { s.addNode(s.nodes[s.gone].segment); s.removeOldestNode() },
	nodeMoved:        func(s *stage) { s.addNode(""); s.removeOldestNode() },
}

func (s *stage) play() {
	delayed := s.delay == longDelay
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
		s.pause(st.pause)
	}

	s.note("all is repaired")
	s.repairAndServe()
	// Data is at risk until all that earlier claims have left is cleaned up.
	s.await(s.unfinished)
	if delayed {
		s.deleteClaim(secondClaim)
		s.pause(spacing)
		s.endDelays()
	}
	s.await(s.unsettled)

	s.note("the claims are deleted")
	s.deleteClaim(firstClaim)
	s.deleteClaim(secondClaim)
	s.await(func() []string { return slices.Concat(s.unsettled(), s.leaked(), s.unrecorded()) })
	s.skipIfUnprotected()
}

func (s *stage) setUp() {
	if s.backend.reach != everywhere {
		s.addNode("")
		s.Driver.Change(func(cfg *memdriver.Config) { cfg.Topology = s.segmentOf(s.nodes[0]) })
	}
	s.provideSecret()
	s.createClass()
	s.startSidecar()
	if s.origin != nothing {
		s.createClaim(sourceClaim)
		s.await(s.unserved)
	}
	if s.origin == restored {
		s.Snapshot(s.t, snapshot, sourceClaim)
	}
	if s.slow {
		s.Driver.Change(func(cfg *memdriver.Config) { cfg.Habits.MakingTime = time.Hour })
	}
}

// repairAndServe ends all trouble, and waits until the living claims are bound and have written their files.
func (s *stage) repairAndServe() {
	s.recoverBackend()
	s.provideSecret()
	if s.tier == mistyped {
		s.changeTier()
	} else if !s.hasClass {
		s.createClass()
	}
	s.await(s.unserved)
}

// pause lets life go on for a while.
func (s *stage) pause(d time.Duration) {
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(tick) {
		s.live()
	}
}

// await lets life go on until nothing is pending. It fails the test with what is left after await.Patience.
func (s *stage) await(pending func() []string) {
	s.t.Helper()
	for start, round := time.Now(), 1; ; round++ {
		s.live()
		left := pending()
		if len(left) == 0 {
			return
		}
		if time.Since(start) > await.Patience {
			s.skipIfUnprotected()
			s.t.Fatalf("after %s:\n%s", await.Patience, strings.Join(left, "\n"))
		}
		if round%100 == 0 { // Reading the logs is too costly for each round.
			s.skipIfUnprotected()
		}
		time.Sleep(tick)
	}
}

// live does what the scheduler and the applications do all the time, and checks the promises that hold at any time.
func (s *stage) live() {
	if !s.running().Running() {
		s.t.Fatal("the sidecar has ended by itself")
	}
	s.schedule()
	s.useVolumes()
	s.checkData()
	s.checkReprieves()
	s.checkDeletedOnce()
	s.countVolumes()
	s.checkNotHeld()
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
		s.endOutage = s.Driver.Add(creates, memdriver.Rule{Method: "DeleteVolume", Code: codes.Unavailable, Message: outageMessage})
	}
}

func (s *stage) recoverBackend() {
	if s.endOutage != nil {
		s.endOutage()
		s.endOutage = nil
	}
	s.Driver.Change(func(cfg *memdriver.Config) { cfg.Habits = s.backend.habits })
}

package sweep

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	snapv1 "github.com/kubernetes-csi/external-snapshotter/client/v8/apis/volumesnapshot/v1"
	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/process/loop"
	"github.com/csi-sidecars/external-provisioner/test/util/fakeapi"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

const (
	// moment is long enough for Kubernetes and the watches to react.
	moment = 50 * time.Millisecond
	// pause follows each step. It is uneven, so that steps don't coincide with the sidecar's timers.
	pause = 2130 * time.Millisecond
	// settleTime is how long a sidecar may take to tidy up after its work.
	settleTime = 2 * time.Minute
	// patience is longer than the sidecar's longest backoff and the longest delay.
	patience = 20 * time.Minute

	// In a node deployment, these are also the names of the nodes.
	firstPod  = "alpha"
	secondPod = "beta"
)

// troubles are how a story makes the driver or the API server misbehave.
type troubles struct {
	createTime, deleteTime                     time.Duration
	refusesDeletion, refusesCapacity, tooSmall bool
	// abortsRepeats refuses DeleteVolume while an earlier call is still running.
	abortsRepeats bool
	rejectsPVs    error
	// failingRequest is the name and subject of a request that always fails; see story.failureLasts.
	failingRequest string
}

var healthy = troubles{createTime: 200 * time.Millisecond, deleteTime: 200 * time.Millisecond}

// world is the cluster and the storage system of one case.
type world struct {
	// mu is held by all code of the sweep, except while it waits.
	mu      sync.Mutex
	ctx     context.Context
	running sync.WaitGroup
	trace   io.Writer
	story   story
	fault   fault
	result  result

	// counts has the number of requests of each kind. It is nil outside of the story's steps.
	counts            map[string]int
	versionBeforeStep int
	disturbing        bool
	// struck is the process at the point of the case, and heldUp how long the disturbance took.
	struck   *process
	heldUp   time.Duration
	repaired chan struct{}
	troubles
	// sent counts requests and calls by their kind.
	sent map[string]int

	api           fakeapi.Transport
	changed       chan struct{}
	binderResumes time.Time
	processes     []*process
	submitted     int
	mainPV        string
	rival         rival
	// lastWrites has the latest version of each resource.
	lastWrites map[string]int
	// beforeInstant has the time of the latest write, and the version before any write at that time.
	beforeInstant reading

	storage  map[string]*volume
	deleting map[string]int
	// erasing has the DeleteVolume that the driver has last worked on for each place.
	erasing map[string]*deletion
	reports string
	expectations
	capacityFacts
	copyFacts
	shieldFacts
}

// play runs one case in simulated time. trace may be nil.
func play(t *testing.T, c testCase, trace io.Writer) (r result) {
	t.Helper()
	inWorld(t, stories[c.Story], c, trace, func(w *world) {
		w.tellStory()
		if w.result.Applied || c.Point == none {
			w.finish()
		}
		r = w.result
	})
	return r
}

// atPoints tells a story about volumes that isn't part of the sweep: undisturbed, and then with each
// fault at each chosen point. It calls check after each of these cases.
func atPoints(t *testing.T, s story, isChosen func(point string) bool, faultNames []string, check func(*world)) {
	t.Helper()
	s.family = stories["create"].family
	tell := func(point, fault string) (points []string) {
		inWorld(t, s, testCase{Point: point, Fault: fault, Action: none}, nil, func(w *world) {
			w.tellStory()
			check(w)
			points = w.result.Points
		})
		return points
	}

	chosen := slices.DeleteFunc(tell(none, none), func(point string) bool { return !isChosen(point) })
	if len(chosen) == 0 {
		t.Error("the story has no such point")
	}
	for _, point := range chosen {
		for _, fault := range faultNames {
			tell(point, fault)
		}
	}
}

// inWorld sets up the story, and calls run with the lock held.
func inWorld(t *testing.T, s story, c testCase, trace io.Writer, run func(*world)) {
	t.Helper()
	loop.SeedJitter(c.rank())
	defer ignoreLingeringGoroutines()
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		w := &world{
			ctx:           ctx,
			trace:         trace,
			story:         s,
			fault:         faults[c.Fault],
			result:        result{Case: c},
			repaired:      make(chan struct{}),
			troubles:      healthy,
			sent:          map[string]int{},
			lastWrites:    map[string]int{},
			api:           fakeapi.NewTransport(),
			changed:       make(chan struct{}, 1),
			storage:       map[string]*volume{},
			deleting:      map[string]int{},
			erasing:       map[string]*deletion{},
			expectations:  newExpectations(s),
			capacityFacts: newCapacityFacts(),
			copyFacts:     newCopyFacts(),
			shieldFacts:   newShieldFacts(),
		}
		w.mu.Lock()
		w.setUp()
		run(w)

		for _, p := range w.processes {
			p.kill()
		}
		cancel()
		w.mu.Unlock()
		w.running.Wait()
		time.Sleep(lag) // The clock stops with this function, so the driver's calls must end first.
	})
}

// ignoreLingeringGoroutines recovers from synctest's complaint after a finished case. A sidecar that
// ends before it has been the leader leaves the goroutines of its workqueues to the process's exit.
func ignoreLingeringGoroutines() {
	if failure := recover(); failure != nil && !strings.Contains(fmt.Sprint(failure), "main bubble goroutine has exited") {
		panic(failure)
	}
}

func (w *world) setUp() {
	w.api.Tracker().OnChange = w.observe
	w.running.Go(w.runKubernetes)
	w.create(&corev1.Namespace{Name: namespace})
	w.create(&storagev1.CSIDriver{Name: driverName})
	for _, node := range []string{firstPod, secondPod} {
		w.create(fixture.Node(node, map[string]string{topologyKey: node}))
	}
	createClass(w)
	if w.story.family.publishesCapacity {
		w.installForCapacity()
	}
	if w.story.older != "" {
		w.storage[w.story.older] = &volume{files: []string{olderFile}}
	}

	w.startSidecar(firstPod)
	w.sleep(pause)
	if w.story.onNodes || w.result.Case.Fault == "failover" {
		w.startSidecar(secondPod)
	}
	w.sleep(pause)
	for _, do := range w.story.given {
		w.take(do)
		w.sleep(pause)
	}
}

func (w *world) tellStory() {
	w.logf("=== The story begins")
	w.counts = map[string]int{}
	for p := range w.wantedPairs() {
		w.steady[p] = true
	}
	w.versionBeforeStep = w.api.Version()
	between := func() { w.reach("", w.number(w.sidecar(), "step"), w.sidecar()) }
	for _, do := range w.story.steps {
		between()
		if w.result.Reached && !w.disturbing && !w.result.Applied {
			return
		}
		w.versionBeforeStep = w.api.Version()
		w.take(do)
		w.sleep(pause)
	}
	w.sleep(lag)
	between()

	w.counts = nil
	w.await(func() bool { return !w.disturbing })
	if w.result.Case.Fault == "failover" {
		w.sleep(time.Minute) // The standby has to find what the story has left.
	}
	w.sleep(2 * pause)
}

// take takes a step of the story, or the action of the case.
func (w *world) take(do step) (applied bool) {
	defer w.noteWantedPairs()
	return do(w)
}

// finish repairs everything, deletes all PVCs, and checks what is left.
func (w *world) finish() {
	w.logf("=== Everything is repaired")
	close(w.repaired)
	heal(w)
	w.stopRival()
	if !w.story.family.publishesCapacity { // There, a missing class is a state to judge.
		createClass(w)
	}
	attachments.removeAll(w)
	pods.remove(w, mainPVC)
	w.sleep(pause)
	w.checkShields()
	if w.rescued != "" {
		w.sleep(w.delay) // A rescue has to outlast the delay.
	}
	w.expectToEnd(unserved, w.unservedClaim)
	w.checkShields()
	w.story.family.check(w)

	w.logf("=== All PVCs are deleted")
	w.giveUpRescue()
	pvcs.removeAll(w)
	w.sleep(pause)
	w.checkShields()
	w.expectToEnd(unfinished, w.unfinishedWork)
	w.checkLeaks()
}

// number names a request by its kind and count, or returns "" if it has no points.
func (w *world) number(p *process, name string) string {
	onlyCountsAnEvent := name == "patch-event"
	if w.counts == nil || p.silent || onlyCountsAnEvent {
		return ""
	}
	w.counts[name]++
	return name + "." + strconv.Itoa(w.counts[name])
}

// reach disturbs the story if this is the point of the case.
func (w *world) reach(side, request string, p *process) delivery {
	c := w.result.Case
	if request == "" || w.counts == nil {
		return delivered
	}
	if c.Point == none {
		w.result.Points = append(w.result.Points, side+request)
	}
	if c.Point != side+request {
		return delivered
	}

	w.logf("=== At %s: fault %s, action %s", c.Point, c.Fault, c.Action)
	w.result.Reached = true
	w.disturbing = true
	w.struck = p
	began := time.Now()
	if w.fault.strike != nil {
		w.fault.strike(p)
	}
	w.result.Applied = w.take(w.story.family.actions[c.Action])
	w.sleep(moment)
	w.heldUp = time.Since(began)
	w.disturbing = false
	return w.fault.delivery
}

// observe is called during each write.
func (w *world) observe(object fakeapi.Object, removed bool) {
	if w.trace != nil && object.GetName() != leaderLease {
		w.logf("  %s removed=%t", describe(object), removed)
	}
	w.noteWrite(fakeapi.ResourceOf(object).Resource)
	switch o := object.(type) {
	case *corev1.Event, *coordinationv1.Lease:
		return
	case *pv:
		w.mainPV = cmp.Or(w.mainPV, o.Name)
		w.notePV(o, removed)
		if !removed {
			w.noteShield(o)
			w.showToRival(o)
		}
	case *pvc:
		w.notePVC(o, removed)
		w.noteSource(o)
	case *snapv1.VolumeSnapshot:
		w.noteSource(o)
	case *capacity:
		w.checkCapacityWrite(o, removed)
	}
	select {
	case w.changed <- struct{}{}:
	default:
	}
}

func (w *world) unlocked(wait func()) {
	w.mu.Unlock()
	defer w.mu.Lock()
	wait()
}

func (w *world) sleep(d time.Duration) { w.unlocked(func() { time.Sleep(d) }) }

// after does something later, unless the case has ended by then.
func (w *world) after(d time.Duration, do func()) {
	time.AfterFunc(d, func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		if w.ctx.Err() == nil {
			do()
		}
	})
}

func (w *world) await(done func() bool) bool {
	for start := time.Now(); !done() && time.Since(start) < patience; {
		w.sleep(pause)
	}
	return done()
}

func (w *world) logf(format string, args ...any) {
	if w.trace != nil {
		fmt.Fprintln(w.trace, time.Now().UTC().Format("04:05.000"), fmt.Sprintf(format, args...))
	}
}

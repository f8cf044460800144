package sweep

import (
	"runtime"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

const (
	// churnRounds is how often each kind of PVC comes and goes between two counts. So a leak adds at
	// least that many entries, while a map that is pruned now and then only fluctuates.
	churnRounds = 5
	// longestMemory is how long the sidecar may remember a deleted object on purpose.
	longestMemory = 70 * time.Minute
)

func TestChurnLeavesNothingBehind(t *testing.T) {
	if *oneIn == 0 || *pattern != "" {
		t.Skip("it simulates days: `make test-long` and `make test-sweep` run it")
	}
	for name, s := range map[string]story{
		"leader and standby": {parameters: directoryOfPVC, given: []step{startStandby}},
		"rebinding":          {rebinds: true, delay: delay, given: []step{startStandby}},
		"two nodes":          {onNodes: true, capacityTime: 2 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			s.family = &family{}
			s.flags = "--quiet-events"
			inWorld(t, s, testCase{Point: none, Fault: none}, nil, func(w *world) { w.expectNoGrowth(t) })
		})
	}
}

var startStandby = always(func(w *world) { w.startSidecar(secondPod) })

func (w *world) expectNoGrowth(t *testing.T) {
	t.Helper()
	// The first rounds fill what has a fixed limit, such as the list of the latest reports.
	before := w.countAfterChurn(t)
	for what, count := range w.countAfterChurn(t) {
		if count >= before[what]+churnRounds {
			t.Errorf("%s: %d before %d rounds of PVCs, and %d after", what, before[what], churnRounds, count)
		}
	}

	if _, found := before[secondPod+" claimstate.Table.byUID"]; !found {
		t.Error("the census doesn't reach the provisioner")
	}
	if len(w.processes) != 2 {
		t.Errorf("%d processes have run, want 2: a restart would hide a leak", len(w.processes))
	}
}

// countAfterChurn plays the rounds, and then counts the goroutines and the entries of each sidecar.
func (w *world) countAfterChurn(t *testing.T) map[string]int {
	t.Helper()
	for range churnRounds {
		w.churn(t)
	}

	w.unlocked(synctest.Wait)
	counts := map[string]int{"goroutines": runtime.NumGoroutine()}
	for _, p := range w.processes {
		for field, count := range takeCensus(p) {
			counts[p.pod+" "+field] = count
		}
	}
	return counts
}

// churn lets one PVC of each kind come and go. The names are new, or a map by name wouldn't grow.
func (w *world) churn(t *testing.T) {
	t.Helper()
	for _, steps := range lives("pvc-" + strconv.Itoa(w.submitted)) {
		for _, do := range steps {
			do(w)
		}
		deleteEverything(w)
		w.sleep(lag)
		heal(w)
		w.await(func() bool { return w.unfinishedWork() == nil })
	}

	w.sleep(longestMemory)
	if work := w.unfinishedWork(); work != nil {
		t.Errorf("the churn doesn't end: %s", describe(work))
	}
}

// lives returns what happens to PVCs of that name until they are deleted.
func lives(name string) [][]step {
	submit := createPVC(name)
	replace := recreate(deletePVC(name), submit)
	submitHuge := func(w *world) bool { return w.submit(fixture.BareClaim(name).Size("2Ti")) }
	relistAll := always(func(w *world) {
		for _, p := range w.processes {
			relist(p)
		}
	})
	settle := wait(2 * lag)

	return [][]step{
		// These get a volume, and some a namesake, of which only a relist may tell.
		{submit, settle},
		{submit, settle, replace, settle},
		{submit, settle, relistAll, replace, settle},
		{submit, settle, clonePVC(name, name+"-clone"), settle},
		{createSnapshot, restoreSnapshot(name), settle},
		{submit, settle, refuseDeletion},
		{submit, settle, hangingDeletion},

		// These are deleted while they fail.
		{clonePVC("missing-"+name, name), settle, relistAll, replace, settle},
		{shrinkVolumes, submit, settle, relistAll},
		{rejectPVs, submit, settle},
		{hangingCreation, submit, settle},

		// This one is deleted during a call. On a node that is GetCapacity, which finds no room.
		{slowCreation, submitHuge, wait(1500 * time.Millisecond)},
	}
}

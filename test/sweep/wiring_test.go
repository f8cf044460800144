package sweep

import (
	"reflect"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	gocmp "github.com/google/go-cmp/cmp"
	"k8s.io/apimachinery/pkg/util/sets"
)

// A queue without a gate goes on working while the driver is away or the leader Lease is overdue.
// The test finds the queues by reflection, so it also covers new ones.
func TestQueuesThatCallTheDriverHaveAGate(t *testing.T) {
	neverCallTheDriver := []string{"cloneprotection", "pvfinalizers", "snapshotprotection"}

	s := story{family: &family{publishesCapacity: true}}
	withoutGate := sets.New[string]()
	inWorld(t, s, testCase{Point: none, Fault: none}, nil, func(w *world) {
		w.unlocked(synctest.Wait)
		c := newCensus()
		c.onStruct = func(v reflect.Value) {
			if strings.HasPrefix(v.Type().String(), "loop.Config[") && v.FieldByName("Gate").IsNil() {
				withoutGate.Insert(v.FieldByName("Name").String())
			}
		}
		c.visit(reflect.ValueOf(w.sidecar().parts), "parts")
	})

	if diff := gocmp.Diff(neverCallTheDriver, sets.List(withoutGate)); diff != "" {
		t.Errorf("queues without a gate (-want +got):\n%s", diff)
	}
}

// Both read a PVC from the API server, so they need separate rate limits. The time is simulated.
func TestFailingDeletionsDoNotDelayASave(t *testing.T) {
	const deletions = 20
	s := story{family: &family{}, parameters: directoryOfPVC, flags: "--kube-api-qps=1 --kube-api-burst=1 --retry-interval-max=1s"}
	inWorld(t, s, testCase{Point: none, Fault: none}, nil, func(w *world) {
		for i := range deletions {
			createPVC("doomed-" + strconv.Itoa(i))(w)
		}
		w.sleep(settleTime)
		refuseDeletion(w)
		pvcs.removeAll(w)
		w.sleep(lag)

		create(w)
		w.sleep(time.Second)
		if w.sent["DeleteVolume"] == 0 || len(pvs.all(w)) != deletions+1 {
			t.Errorf("%d PVs after %d failed deletions, want a new one beside the %d old ones", len(pvs.all(w)), w.sent["DeleteVolume"], deletions)
		}
	})
}

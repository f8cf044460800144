package sweep

import (
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	gocmp "github.com/google/go-cmp/cmp"
	"k8s.io/apimachinery/pkg/util/sets"
)

// Many safeguards are optional fields of a configuration, which only package app sets. The tests of
// both sides pass without that, so this test looks at the running sidecar. It also covers new fields.
func TestSidecarLeavesNoSafeguardUnset(t *testing.T) {
	want := []string{
		// These are for node deployment, traces, and drivers that replace an in-tree plugin.
		"cloneprotect.Config.Spread", "settingwatch.Config.Spread", "snapshotprotect.Config.Spread",
		"lookup.Reader.NodeTopology", "driver.Config.Intercept", "lookup.Reader.Translator",
		// These need the feature gate CrossNamespaceVolumeDataSource.
		"cloneprotect.Config.Grants", "snapshotprotect.Config.Grants",
		// The sidecar doesn't use these.
		"operations.Config.Rights", "snapshotprotect.Config.OrphanLimit", "snapshotprotect.Config.Outstanding",
		// These queues don't call the driver.
		"the gate of the queue cloneprotection", "the gate of the queue pvfinalizers", "the gate of the queue snapshotprotection",
	}

	s := story{family: &family{publishesCapacity: true}}
	unset := sets.New[string]()
	inWorld(t, s, testCase{Point: none, Fault: none}, nil, func(w *world) {
		w.unlocked(synctest.Wait)
		c := newCensus()
		c.onStruct = func(v reflect.Value) { unset.Insert(unsetFields(v)...) }
		c.visit(reflect.ValueOf(w.sidecar().parts), "parts")
	})

	if diff := gocmp.Diff(sets.List(sets.New(want...)), sets.List(unset)); diff != "" {
		t.Errorf("unset fields (-want +got):\n%s", diff)
	}
}

// unsetFields returns the exported functions, dependencies and durations of a configuration that are zero.
func unsetFields(v reflect.Value) (names []string) {
	typeName, _, _ := strings.Cut(v.Type().String(), "[")
	isConfig := strings.HasSuffix(typeName, ".Config") || slices.Contains([]string{"lookup.Reader", "deletions.Tracker"}, typeName)
	if !isConfig || strings.HasPrefix(v.Type().PkgPath(), "k8s.io/") {
		return nil
	}
	if typeName == "loop.Config" { // Each queue has its own options, but most need their gate.
		if v.FieldByName("Gate").IsNil() {
			return []string{"the gate of the queue " + v.FieldByName("Name").String()}
		}
		return nil
	}

	kinds := []reflect.Kind{reflect.Func, reflect.Interface, reflect.Pointer, reflect.Int64}
	for field, value := range v.Fields() {
		if field.IsExported() && slices.Contains(kinds, value.Kind()) && value.IsZero() {
			names = append(names, typeName+"."+field.Name)
		}
	}
	return names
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

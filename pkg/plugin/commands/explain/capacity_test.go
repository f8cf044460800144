package explain

import (
	"testing"

	storagev1 "k8s.io/api/storage/v1"
)

func capacityFails(s *scene) {
	s.class.UID = "fast"
	s.event("StorageClass", "fast", "CapacityUnknown", "so pods might not be scheduled: GetCapacity: no route to the array")
}

func publishesIn(zone, size string) func(*scene) {
	return func(s *scene) {
		publishes(size)(s)
		all := s.fixedCluster["csistoragecapacities"]
		all[len(all)-1].(*storagev1.CSIStorageCapacity).NodeTopology.MatchLabels = map[string]string{"zone": zone}
	}
}

func TestWhyThereIsNoCapacity(t *testing.T) {
	t.Parallel()
	const failure = `CapacityUnknown \(10h ago\): GetCapacity: no route to the array`
	registeredOn := func(nodes int) func(*scene) {
		return func(s *scene) { s.fixedCluster["csinodes"] = s.fixedCluster["csinodes"][:nodes] }
	}
	classRecreated := func(s *scene) { s.class.UID = "another" }

	troubles := map[string]trouble{}
	for name, tc := range map[string]struct {
		steps           steps
		says, neverSays string
	}{
		"the driver fails everywhere": {nil, failure, "room"},
		"only for the pod's node":     {steps{publishesIn("b", "9Gi"), selecting("zone", "a")}, failure, "room"},
		"the other node is full":      {steps{publishesIn("b", "1Mi")}, "has room.*node-a, possibly because of " + failure, "registered"},
		"cured, and full":             {steps{publishesIn("a", "1Mi"), publishesIn("b", "0")}, "has room for 1Gi", "array"},
		"cured, and not full":         {steps{publishesIn("a", "9Gi")}, "Insufficient cpu", "array"},
		"cured where the driver runs": {steps{publishesIn("a", "1Mi"), registeredOn(1)}, "has room for 1Gi", "array"},
		"cured by a new class":        {steps{classRecreated, withFlag("--enable-capacity")}, "check the sidecar's log", "array"},
		"no node plugin at all":       {steps{registeredOn(0)}, "not registered on any node.*node plugin", "array"},
		"none on the pod's node":      {steps{publishesIn("a", "9Gi"), registeredOn(1), selecting("zone", "b")}, "node plugin", "array|room"},
	} {
		troubles[name] = trouble{
			steps:     append(steps{awaitingPod, tracksCapacity, capacityFails}, tc.steps...),
			explains:  tc.says,
			shows:     tc.says,
			neverSays: "--enable-capacity|" + tc.neverSays,
			status:    StatusBlocked,
			stuck:     true,
		}
	}
	expectAnswers(t, troubles)
}

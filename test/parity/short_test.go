package parity

import (
	"slices"
	"testing"
)

// shortScenarios also run with -short, and so in `make test`. Each one covers wiring that no other short test does; see
// test/planted.
var shortScenarios = []string{
	"capacity/capacity-after-create",
	"capacity/capacity-after-delete",
	"capacity/capacity-after-refusal",
	"in-tree/migrated-cinder",
	"node-deployment/node-capacity-fails",
	"node-deployment/node-capacity-other-nodes",
	"node-deployment/node-delete-foreign",
	"node-deployment/node-immediate-off",
	"node-deployment/node-no-capacity",
	"sources/cross-clone-source-deleted",
	"topology/topo-immediate-strict-noimm-none",
}

func TestShortScenariosExist(t *testing.T) {
	t.Parallel()
	all := scenarioNames(t)
	for _, name := range shortScenarios {
		if !slices.Contains(all, name) {
			t.Errorf("there is no scenario %s, so `make test` has lost it", name)
		}
	}
}

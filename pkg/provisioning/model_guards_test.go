package provisioning_test

import (
	"github.com/csi-sidecars/external-provisioner/pkg/internal/guard"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// The model deletes volumes as the table of guards says. It cannot import that package, which imports this one.
func init() {
	provisioning.JudgeDeletion = func(
		s provisioning.Settings, v provisioning.BackingVolume, others []provisioning.BackingVolume, recorded bool,
	) (deletes, removesOnly, reports bool) {
		f := guard.PVFacts{Settings: s, Volume: v, Recorded: recorded}
		for _, other := range others {
			twin := &guard.Twin{BackingVolume: other}
			if other.PV != nil {
				twin = guard.NewTwin(guard.PVFacts{Settings: s, Volume: other})
			}
			f.Twins = append(f.Twins, twin)
		}
		verdict := guard.Judge(f)
		return verdict.Action == guard.Delete, verdict.Action == guard.Keep || verdict.Action == guard.HandOver, verdict.Warns
	}
}

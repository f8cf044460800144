package provisioning_test

import (
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
)

// The model deletes volumes as the table of guards says. It cannot import that package, which imports this one.
func init() {
	provisioning.JudgeDeletion = func(
		s provisioning.Settings, v provisioning.BackingVolume, others []provisioning.BackingVolume, recorded bool,
	) (deletes, removesOnly, reports bool) {
		f := deleteguard.PVFacts{Settings: s, Volume: v, Recorded: recorded}
		for _, other := range others {
			twin := &deleteguard.Twin{BackingVolume: other}
			if other.PV != nil {
				twin = deleteguard.NewTwin(deleteguard.PVFacts{Settings: s, Volume: other})
			}
			f.Twins = append(f.Twins, twin)
		}
		verdict := deleteguard.Judge(f)
		return verdict.Action == deleteguard.Delete, verdict.Action == deleteguard.Keep || verdict.Action == deleteguard.HandOver, verdict.Warns
	}
}

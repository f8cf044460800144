package status

import (
	"slices"

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
)

// nextCommand returns the command that tells the user most about the driver's problem, or none if
// there is nothing to look into. health is the overall health of the driver's sidecar.
func (d *driverReport) nextCommand(health locate.Health) hint.Line {
	// The sidecar as a whole can be up while one of its workloads is down. That workload is then
	// the one to look into.
	if health.State != locate.Down && d.Sidecar.isBroken() {
		faulty := slices.IndexFunc(d.Sidecar.Workloads, d.Sidecar.isFaulty)
		health = d.Sidecar.Workloads[faulty].health
	}

	// A problem of the sidecar comes before the objects that wait for the sidecar.
	if !health.Kubectl.IsZero() && d.isStuck() {
		return health.Kubectl
	}
	if !health.Check.IsZero() {
		return health.Check
	}

	for _, list := range d.waitLists() {
		if list.Stuck > 0 {
			// The causes of stuck objects are sorted first.
			return list.Causes[0].next
		}
	}

	// Nothing is stuck, but kubectl may reveal the state of the sidecar.
	if health.State == locate.Unknown {
		return health.Kubectl
	}
	return hint.Line{}
}

func explainClaimCommand(namespace, name string) hint.Line {
	return hint.Spell(hint.PluginName+" explain -n %s %s", namespace, name)
}

func explainVolumeCommand(name string) hint.Line {
	return hint.Spell(hint.PluginName+" explain pv/%s", name)
}

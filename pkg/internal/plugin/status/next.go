package status

import (
	"slices"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/locate"
)

// nextCommand returns the command that tells the user most about the driver's problem, or "" if
// there is nothing to look into. health is the overall health of the driver's sidecar.
func (d *driverReport) nextCommand(health locate.Health) string {
	// The sidecar as a whole can be up while one of its workloads is down. That workload is then
	// the one to look into.
	if health.State != locate.Down && d.Sidecar.isBroken() {
		faulty := slices.IndexFunc(d.Sidecar.Workloads, d.Sidecar.isFaulty)
		health = d.Sidecar.Workloads[faulty].health
	}

	// A problem of the sidecar comes before the objects that wait for the sidecar.
	if health.Kubectl != "" && d.isStuck() {
		return "kubectl " + health.Kubectl
	}
	if health.Check != "" {
		return hint.PluginName + " " + health.Check
	}

	for _, list := range d.waitLists() {
		if list.Stuck > 0 {
			// The causes of stuck objects are sorted first.
			return hint.PluginName + " " + list.Causes[0].nextArgs
		}
	}

	// Nothing is stuck, but kubectl may reveal the state of the sidecar.
	if health.State == locate.Unknown && health.Kubectl != "" {
		return "kubectl " + health.Kubectl
	}
	return ""
}

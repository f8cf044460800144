package hint

import "k8s.io/apimachinery/pkg/api/resource"

// RecreateLarger begins the advice for a PVC that requests too little. A Pending PVC can't be expanded.
const RecreateLarger = "recreate the PVC with at least "

// RecreateWith returns that advice for a size in bytes. It is exact, because some drivers accept only
// the very size of a copy's source.
func RecreateWith(bytes int64) string {
	binary := resource.NewQuantity(bytes, resource.BinarySI).String()
	if decimal := resource.NewQuantity(bytes, resource.DecimalSI).String(); len(decimal) < len(binary) {
		return RecreateLarger + decimal
	}
	return RecreateLarger + binary
}

// PrintRights returns the command with which an event tells an administrator to get missing RBAC
// rules. The sidecar doesn't know its workload, so the command has placeholders.
func PrintRights() Line {
	return Spell(PluginName + " check deploy/NAME -n NAMESPACE --print-rights")
}

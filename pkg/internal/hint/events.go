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

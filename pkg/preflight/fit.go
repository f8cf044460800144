package preflight

import (
	storagev1 "k8s.io/api/storage/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/directory"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/locate"
)

// checkFit warns of a delete delay or a name template that does not do what its user expects.
func (r *Report) checkFit(s Settings, f Facts) {
	r.checkNames(s.Driver, s.naming)
	var classes []*storagev1.StorageClass
	for _, class := range classesOf(s.Driver, f.Classes) {
		classes = append(classes, &class)
		if parameter := directory.ReusedBy(class.Parameters); parameter != "" && locate.Delays(&class, s.deleteDelay) {
			r.Add(Warning, classKind, "StorageClass %s has a delete delay, and with its parameter %s a new PVC can get the directory "+
				"of a deleted one, with the old files: for new PVCs, use a class whose directories are named after the volume",
				class.Name, parameter)
		}
	}
	if s.leadership(f).RunsOriginal(s.deployed) {
		for _, warning := range locate.IgnoredDelays(s.Driver, classes) {
			r.Add(Warning, classKind, "%s", warning)
		}
		if r.CrashSafe.Verdict == Yes {
			r.CrashSafe.Reason = "once csi-provisioner replaces external-provisioner, which runs now and is not"
		}
	}
}

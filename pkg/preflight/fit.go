package preflight

import (
	storagev1 "k8s.io/api/storage/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/diagnose/locate"
)

// checkFit warns of a delete delay or a name template that does not do what its user expects.
func (r *Report) checkFit(s Settings, f Facts) {
	var classes []*storagev1.StorageClass
	for _, class := range classesOf(s.Driver, f.Classes) {
		classes = append(classes, &class)
	}
	var sidecars []*locate.Deployed
	if s.deployed != nil {
		sidecars = append(sidecars, s.deployed)
	}
	if s.leadership(f).RunsOriginal(sidecars...) {
		for _, warning := range locate.IgnoredDelays(s.Driver, classes) {
			r.Add(Warning, classKind, "%s", warning)
		}
		if r.CrashSafe.Verdict == Yes {
			r.CrashSafe.Reason = "once csi-provisioner replaces external-provisioner, which runs now and is not"
		}
	}
}

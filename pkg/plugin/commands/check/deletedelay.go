package check

// This file warns of delete delays that don't do what their user expects. A delete delay keeps a
// volume for some time after its PVC is deleted.

import (
	storagev1 "k8s.io/api/storage/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/directory"
)

// checkReusedDirectories warns of each class in which a new PVC can get the directory of a deleted
// PVC while the delete delay still keeps the old files.
func (r *Report) checkReusedDirectories(settings Settings, facts ClusterFacts) {
	for _, class := range classesOf(settings.Driver, facts.Classes) {
		parameter := directory.ReusedBy(class.Parameters)
		if parameter != "" && locate.Delays(&class, settings.deleteDelay) {
			r.Add(Warning, checkTypeClasses,
				"StorageClass %s has a delete delay, and with its parameter %s a new PVC can get the directory "+
					"of a deleted one, with the old files: "+
					"for new PVCs, use a class whose directories are named after the volume",
				class.Name, parameter)
		}
	}
}

// checkPendingMigration warns of what is not in force while external-provisioner still serves the
// driver: the delete delays of the classes, and crash safety.
func (r *Report) checkPendingMigration(settings Settings, facts ClusterFacts) {
	runsExternalProvisioner := settings.leadership(facts).RunsOriginal(settings.deployed)
	if !runsExternalProvisioner {
		return
	}

	var classes []*storagev1.StorageClass
	for _, class := range classesOf(settings.Driver, facts.Classes) {
		classes = append(classes, &class)
	}
	for _, warning := range locate.IgnoredDelays(settings.Driver, classes) {
		r.Add(Warning, checkTypeClasses, "%s", warning)
	}

	// The verdict describes the sidecar after the migration, so a bare Yes would mislead.
	if r.CrashSafe.Verdict == Yes {
		r.CrashSafe.Reason = "once csi-provisioner replaces external-provisioner, which runs now and is not crash-safe"
	}
}

package check

// This file checks that the PVCs of each of the driver's StorageClasses can be provisioned.

import (
	"errors"
	"strings"

	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/utils/ptr"

	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/rebind"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/secret"
)

// checkTypeClasses is the Type of the checks about StorageClasses.
const checkTypeClasses = "StorageClasses"

// classProblem is something that keeps all PVCs of a StorageClass from getting a volume. The zero
// value means that there is no problem.
type classProblem struct {
	// checkType is the Type of the check that reports the problem.
	checkType string
	// text describes the problem. It omits the class's name, so that classes can share a check.
	text string
	// unconfirmed means that the problem can be neither confirmed nor ruled out.
	unconfirmed bool
}

func (p classProblem) exists() bool {
	return p != classProblem{}
}

// classesOf returns the classes that the driver serves, including those of the in-tree plugin that
// the driver replaces.
func classesOf(driver string, all []storagev1.StorageClass) []storagev1.StorageClass {
	var classes []storagev1.StorageClass
	for _, class := range all {
		if locate.DriverOfProvisioner(class.Provisioner) == driver {
			classes = append(classes, class)
		}
	}
	return classes
}

// checkClasses adds one check for each distinct problem of the driver's classes.
func (r *Report) checkClasses(settings Settings, facts ClusterFacts) {
	if facts.ClassesErr != nil {
		return // checkRights reports the error.
	}
	classes := classesOf(settings.Driver, facts.Classes)

	var problems []classProblem // The slice keeps the order, which the map doesn't.
	classNames := map[classProblem][]string{}
	allClassesFail := true
	hasNodeProblem := false
	for _, class := range classes {
		problem := settings.firstProblem(&class, facts)
		if !problem.exists() || problem.unconfirmed {
			allClassesFail = false
		}
		if !problem.exists() {
			continue
		}
		if classNames[problem] == nil {
			problems = append(problems, problem)
		}
		classNames[problem] = append(classNames[problem], class.Name)
		hasNodeProblem = hasNodeProblem || problem.checkType == checkTypeNodes
	}

	for _, problem := range problems {
		r.addClassProblem(problem, classNames[problem], allClassesFail)
	}
	if len(classes) == 0 {
		r.addWithImpact(impactUndecided, checkTypeClasses,
			"no StorageClass has the provisioner %s: nothing is provisioned until you create one", settings.Driver)
	}
	if !hasNodeProblem {
		r.addNodeCount(facts)
	}
}

// addClassProblem adds the check for a problem that the named classes share. The problem is fatal
// only if all classes of the driver fail, whether for this reason or another.
func (r *Report) addClassProblem(problem classProblem, classNames []string, allClassesFail bool) {
	effect := impactPartial
	outcome := "cannot be provisioned"
	if problem.unconfirmed {
		effect = impactUndecided
		outcome = "might not be provisioned"
	} else if allClassesFail {
		effect = impactFatal
	}

	r.addWithImpact(effect, problem.checkType,
		"PVCs of StorageClass %s %s: %s", strings.Join(classNames, ", "), outcome, problem.text)
}

// firstProblem returns the first problem of a class, or the zero value if the class has none.
func (s Settings) firstProblem(class *storagev1.StorageClass, facts ClusterFacts) classProblem {
	if err := rebind.CheckClass(class); err != nil {
		return classProblem{checkType: checkTypeClasses, text: err.Error()}
	}

	// The parameters of an in-tree plugin's class are translated before the sidecar uses them, so
	// they can't be validated as they are.
	if class.Provisioner == s.Driver {
		if err := validateParameters(class); err != nil {
			return classProblem{checkType: checkTypeClasses, text: strings.ReplaceAll(err.Error(), "\n", "; ")}
		}
	}

	if problem := facts.secretProblems[class.Name]; problem.exists() {
		return problem
	}
	if problem := s.nodeSelectionProblem(class, facts); problem.exists() {
		return problem
	}
	if s.needsNodeTopology(class) {
		return s.topologyProblem(class, facts)
	}
	return classProblem{}
}

// validateParameters returns the errors that the parameters of a class cause for every PVC.
func validateParameters(class *storagev1.StorageClass) error {
	_, parametersErr := volume.Parameters(class.Parameters)
	_, fsTypeErr := volume.FSType(class.Parameters, "")
	_, secretsErr := volume.ResolveSecrets(withPlaceholders(class.Parameters), secret.Names{})
	return errors.Join(parametersErr, fsTypeErr, secretsErr)
}

// nodeSelectionProblem returns what keeps a node from being selected for the PVCs of a class, or
// the zero value if nothing does.
func (s Settings) nodeSelectionProblem(class *storagev1.StorageClass, facts ClusterFacts) classProblem {
	bindsImmediately := !provisioning.WaitsForConsumer(class)
	needsOtherPublisher := !bindsImmediately && s.lacksCapacityPublishing(facts)

	switch {
	case needsOtherPublisher && facts.capacityErr != nil:
		return classProblem{
			checkType:   checkTypeClasses,
			text:        "they need storage capacity: " + facts.capacityErr.Error(),
			unconfirmed: true,
		}
	case needsOtherPublisher && !facts.classesWithCapacity.Has(class.Name):
		return classProblem{
			checkType: checkTypeClasses,
			text: "the CSIDriver sets storageCapacity but no capacity is published, " +
				"so their pods are not scheduled: first repeat this check with --enable-capacity, " +
				"because the sidecar exits if it lacks what that flag needs, and then add the flag",
		}
	case bindsImmediately && s.Node && !s.NodeImmediate:
		return classProblem{
			checkType:   checkTypeClasses,
			text:        "with --node-deployment-immediate-binding=false, another controller must select their node",
			unconfirmed: true,
		}
	}
	return classProblem{}
}

// lacksCapacityPublishing reports whether the scheduler waits for CSIStorageCapacity objects that
// this sidecar does not publish. Something else may publish them.
func (s Settings) lacksCapacityPublishing(facts ClusterFacts) bool {
	schedulerNeedsCapacity := facts.CSIDriver != nil && ptr.Deref(facts.CSIDriver.Spec.StorageCapacity, false)
	return schedulerNeedsCapacity && !s.Capacity
}

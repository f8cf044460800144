package retention

// This file describes the settings of StorageClasses and PVCs that are unknown, misplaced or invalid,
// and says how to correct them. The descriptions have no final period.

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/rebind"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/delay"
)

// location says which of an object's maps holds a key. The values appear in messages.
type location string

const (
	inAnnotations location = "annotation"
	inLabels      location = "label"
	inParameters  location = "parameter"
)

// entry is an annotation, label or parameter that a user has meant for this program.
type entry struct {
	where location
	key   string
	value string
	// intendedKey is the correct key of the setting that the user has probably meant. It is empty
	// if the key resembles no setting.
	intendedKey string
}

// String names the entry in a message, as in `label "rebind"`.
func (e entry) String() string { return fmt.Sprintf("%s %.100q", e.where, e.key) }

// isCorrectAnnotation reports whether the entry is an annotation with the exact key of a setting.
// Its value may still be invalid.
func (e entry) isCorrectAnnotation() bool { return e.where == inAnnotations && e.key == e.intendedKey }

// ClassMistakes returns a sentence for each unknown, misplaced or invalid setting of the class, in
// sorted order. delayFlag is the sidecar's --delete-delay, or nil if that is unknown.
func ClassMistakes(class *storagev1.StorageClass, delayFlag *time.Duration) []string {
	entries := entriesOf(&class.ObjectMeta, class.Parameters)
	return describeMistakes(entries, func(e entry) string { return e.mistakeOnClass(class, delayFlag) })
}

// ClaimMistakes is like ClassMistakes, but for a PVC. class is the PVC's class, and may be nil.
func ClaimMistakes(claim *corev1.PersistentVolumeClaim, class *storagev1.StorageClass) []string {
	entries := entriesOf(&claim.ObjectMeta, nil)
	return describeMistakes(entries, func(e entry) string { return e.mistakeOnClaim(class) })
}

// entriesOf returns the annotations, labels and parameters of an object that are meant for this program.
func entriesOf(object *metav1.ObjectMeta, parameters map[string]string) []entry {
	return slices.Concat(
		entriesIn(inAnnotations, object.Annotations),
		entriesIn(inLabels, object.Labels),
		entriesIn(inParameters, parameters),
	)
}

func entriesIn(where location, values map[string]string) []entry {
	var entries []entry
	for key, value := range values {
		if intendedKey, isForThisProgram := recognizeKey(key, where); isForThisProgram {
			entries = append(entries, entry{where: where, key: key, value: value, intendedKey: intendedKey})
		}
	}
	return entries
}

// describeMistakes returns the sorted mistakes among the entries. An entry that resembles no setting
// is always a mistake. For each other entry, check returns the mistake, or "" if there is none.
func describeMistakes(entries []entry, check func(entry) string) []string {
	var mistakes []string
	for _, e := range entries {
		if e.intendedKey == "" {
			mistakes = append(mistakes, e.unknownKeyMessage())
		} else if mistake := check(e); mistake != "" {
			mistakes = append(mistakes, mistake)
		}
	}
	slices.Sort(mistakes)
	return mistakes
}

// unknownKeyMessage describes an entry that resembles no setting of a StorageClass or PVC.
func (e entry) unknownKeyMessage() string {
	if objects, isKnown := annotationsOfOtherObjects[e.key]; isKnown {
		return fmt.Sprintf("%s has no effect: it is read only from the annotations of %s", e, objects)
	}
	return fmt.Sprintf("%s is unknown and has no effect: the annotations with that prefix are "+
		"delete-delay, rebind and temporary-owners for StorageClasses, and rebind for PVCs", e)
}

// mistakeOnClass returns what is wrong with an entry of the class, or "" if nothing is.
func (e entry) mistakeOnClass(class *storagev1.StorageClass, delayFlag *time.Duration) string {
	valueHint := e.hintForInvalidValue()
	isValueValid := valueHint == ""
	appliedValue, hasCorrectAnnotation := class.Annotations[e.intendedKey]

	var mistake string
	switch {
	case e.isCorrectAnnotation() && isValueValid:
		return e.fluxWarning(class)
	case e.isCorrectAnnotation():
		mistake = fmt.Sprintf("%s has the invalid value %.50q: write %s", e, e.value, valueHint)
	case hasCorrectAnnotation && appliedValue == e.value:
		// The user has added the correct annotation. The wrong entry may have to stay, because a
		// parameter can't be removed from a StorageClass.
		return ""
	case hasCorrectAnnotation:
		mistake = fmt.Sprintf("%s has no effect: the annotation %s applies instead, with the value %.50q",
			e, e.intendedKey, appliedValue)
	case isValueValid:
		mistake = fmt.Sprintf("%s has no effect: write it as the annotation %s", e, e.intendedKey)
	default:
		mistake = fmt.Sprintf("%s has no effect: write it as the annotation %s, with %s", e, e.intendedKey, valueHint)
	}
	return mistake + e.riskOfCorrecting(class, delayFlag)
}

// kindPattern matches the name of a kind, such as "Pod", but not that of a resource, such as "pods".
var kindPattern = regexp.MustCompile(`^[A-Z][A-Za-z0-9]*$`)

func isInvalidKind(kind string) bool { return !kindPattern.MatchString(kind) }

// hintForInvalidValue describes the values that a StorageClass can have for the intended setting.
// It returns "" if the entry's value is one of them.
func (e entry) hintForInvalidValue() string {
	switch {
	case e.intendedKey == wellknown.AnnDeleteDelay && !delay.IsValid(e.value):
		return "a duration with a unit, such as 90m, 72h or 7d"
	case e.intendedKey == wellknown.AnnRebind && rebind.CheckClass(e.asClass()) != nil:
		return `"true", "always" or "false"`
	case e.intendedKey == wellknown.AnnTemporaryOwners && slices.ContainsFunc(delay.Owners(e.value), isInvalidKind):
		return `a comma-separated list of kinds as they appear in ownerReferences, such as "Pod,DataUpload"`
	default:
		return ""
	}
}

// asClass returns a StorageClass whose only annotation is the intended setting with the entry's
// value, so that package rebind can interpret the value.
func (e entry) asClass() *storagev1.StorageClass {
	annotations := map[string]string{e.intendedKey: e.value}
	return &storagev1.StorageClass{Annotations: annotations}
}

// riskOfCorrecting returns a warning if correcting an entry of the class can shorten a delete delay,
// and otherwise "". The warning is appended to the mistake, so it begins with a period.
func (e entry) riskOfCorrecting(class *storagev1.StorageClass, delayFlag *time.Duration) string {
	switch e.intendedKey {
	case wellknown.AnnDeleteDelay:
		return riskOfSettingDelay(class, e.value, delayFlag)
	case wellknown.AnnTemporaryOwners:
		return ". Once it is corrected, new PVCs with such owners get no delete delay"
	default:
		return ""
	}
}

// riskOfSettingDelay is riskOfCorrecting for a delete delay with the given value, which may be invalid.
func riskOfSettingDelay(class *storagev1.StorageClass, value string, delayFlag *time.Duration) string {
	const andErase = "and erase the data of volumes that were released longer ago"

	// Even a class with Retain may have volumes with Delete, so find the delay that those have.
	classWithDelete := *class
	classWithDelete.ReclaimPolicy = nil // The default is Delete.
	current := OfClass(&classWithDelete, Serving{DelayFlag: delayFlag}).delay
	intended, err := delay.Parse(value)
	_, classHasDelay := delay.OfClass(class)

	switch {
	case current.Err != nil:
		return ". Released volumes are currently kept indefinitely: a valid delay would shorten that, " + andErase
	case err == nil && intended < current.Duration:
		return fmt.Sprintf(". Correcting it would shorten the delay from %s to %s, %s",
			delay.Format(current.Duration), delay.Format(intended), andErase)
	case classHasDelay:
		// The class's annotation already overrides the other sources of a delay.
		return ""
	default:
		return ". That overrides any longer delay from a PersistentVolume or --delete-delay, " +
			"even for volumes that are already waiting"
	}
}

// mistakeOnClaim returns what is wrong with an entry of a PVC, or "" if nothing is. It never
// suggests moving the PVC's value to the class, where it would affect the data of other users.
func (e entry) mistakeOnClaim(class *storagev1.StorageClass) string {
	switch e.intendedKey {
	case wellknown.AnnDeleteDelay:
		return fmt.Sprintf("%s has no effect on a PVC: %s is an annotation for StorageClasses and PersistentVolumes. "+
			"Leave the class as it is, because its value applies to all of its volumes. "+
			"To keep this volume, set the reclaim policy of its PersistentVolume to Retain", e, e.intendedKey)
	case wellknown.AnnTemporaryOwners:
		return fmt.Sprintf("%s has no effect on a PVC: %s is an annotation for StorageClasses, "+
			"and applies to all of their PVCs. Remove it", e, e.intendedKey)
	default:
		return e.rebindMistakeOnClaim(class)
	}
}

// rebindMistakeOnClaim is mistakeOnClaim for the setting rebind, with which a PVC can only opt out.
func (e entry) rebindMistakeOnClaim(class *storagev1.StorageClass) string {
	if e.isCorrectAnnotation() {
		if e.hintForInvalidValue() != "" {
			return fmt.Sprintf(`%s has the invalid value %.50q: `+
				`write "false" to decline the PVC's earlier volume, or remove it`, e, e.value)
		}
		optsOut := !rebind.Enabled(e.asClass())
		if optsOut || classMayGrantRebind(class, e.value) {
			return ""
		}
	}
	return fmt.Sprintf(`%s has no effect: the StorageClass decides whether PVCs get their earlier volumes, `+
		`and a PVC can only decline, with the annotation %s: "false"`, e, e.intendedKey)
}

// classMayGrantRebind reports whether the class may already do what a PVC's rebind annotation asks for.
func classMayGrantRebind(class *storagev1.StorageClass, claimValue string) bool {
	if class == nil {
		return true // A class that can't be read may well grant it.
	}
	// The value "always" asks for more than a class grants that checks the age of the namespace.
	asksForMore := rebind.ChecksNamespace(class) && !strings.EqualFold(claimValue, rebind.SameNamespace)
	return rebind.Enabled(class) && !asksForMore
}

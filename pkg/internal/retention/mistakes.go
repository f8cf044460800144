package retention

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/delay"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/rebind"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// place is the map of an object in which a key stands.
type place string

const (
	annotation place = "annotation"
	label      place = "label"
	parameter  place = "parameter"
)

// entry is a key that is addressed to this program.
type entry struct {
	where      place
	key, value string
	// meant is the setting that the key stands for.
	meant string
}

func (e entry) String() string { return fmt.Sprintf("%s %.100q", e.where, e.key) }

func (e entry) isRead() bool { return e.where == annotation && e.key == e.meant }

// ClassMistakes returns a sentence for each unknown, misplaced or invalid setting of the class, sorted. flag is
// --delete-delay; nil if it is not known.
func ClassMistakes(class *storagev1.StorageClass, flag *time.Duration) []string {
	return mistakes(&class.ObjectMeta, class.Parameters, func(e entry) string { return e.onClass(class, flag) })
}

// ClaimMistakes is ClassMistakes for a claim. class may be nil.
func ClaimMistakes(claim *corev1.PersistentVolumeClaim, class *storagev1.StorageClass) []string {
	return mistakes(&claim.ObjectMeta, nil, func(e entry) string { return e.onClaim(class) })
}

// mistakes reports the unknown keys of an object, and asks judge about those that stand for a setting.
func mistakes(object *metav1.ObjectMeta, parameters map[string]string, judge func(entry) string) []string {
	var found []string
	for _, e := range slices.Concat(entries(annotation, object.Annotations), entries(label, object.Labels), entries(parameter, parameters)) {
		if e.meant == "" {
			found = append(found, e.unknown())
		} else if mistake := judge(e); mistake != "" {
			found = append(found, mistake)
		}
	}
	slices.Sort(found)
	return found
}

func entries(where place, all map[string]string) (found []entry) {
	for key, value := range all {
		if meant, ours := recognize(key, where); ours {
			found = append(found, entry{where: where, key: key, value: value, meant: meant})
		}
	}
	return found
}

func (e entry) unknown() string {
	if objects, known := readElsewhere[e.key]; known {
		return fmt.Sprintf("%s has no effect: it is read only from the annotations of %s", e, objects)
	}
	return fmt.Sprintf("%s is unknown and has no effect: the annotations with that prefix are "+
		"delete-delay, rebind and temporary-owners for StorageClasses, and rebind for PVCs", e)
}

// onClass returns what is wrong with the entry of a class; empty for nothing.
func (e entry) onClass(class *storagev1.StorageClass, flag *time.Duration) string {
	want := e.wantedValue()
	if e.isRead() {
		if want == "" {
			return e.underFlux(class)
		}
		return fmt.Sprintf("%s has the invalid value %.50q: write %s%s", e, e.value, want, e.danger(class, flag))
	}
	current, isSet := class.Annotations[e.meant]
	switch {
	case isSet && current == e.value:
		return "" // The wish is met, and a parameter cannot be removed from a class.
	case isSet:
		return fmt.Sprintf("%s has no effect: the annotation %s applies instead, with the value %.50q%s", e, e.meant, current, e.danger(class, flag))
	case want != "":
		return fmt.Sprintf("%s has no effect: write it as the annotation %s, with %s%s", e, e.meant, want, e.danger(class, flag))
	}
	return fmt.Sprintf("%s has no effect: write it as the annotation %s%s", e, e.meant, e.danger(class, flag))
}

var kindPattern = regexp.MustCompile(`^[A-Z][A-Za-z0-9]*$`)

// wantedValue describes the values that a class can have for the setting; empty if the entry has one.
func (e entry) wantedValue() string {
	isNoKind := func(kind string) bool { return !kindPattern.MatchString(kind) }
	switch {
	case e.meant == wellknown.AnnDeleteDelay && !delay.IsValid(e.value):
		return "a duration with a unit, such as 90m, 72h or 7d"
	case e.meant == wellknown.AnnRebind && rebind.CheckClass(e.corrected()) != nil:
		return `"true", "always" or "false"`
	case e.meant == wellknown.AnnTemporaryOwners && slices.ContainsFunc(delay.Owners(e.value), isNoKind):
		return `a comma-separated list of kinds as they appear in ownerReferences, such as "Pod,DataUpload"`
	}
	return ""
}

// corrected returns a class that has only this entry, with the right key and in the right place.
func (e entry) corrected() *storagev1.StorageClass {
	return &storagev1.StorageClass{ObjectMeta: metav1.ObjectMeta{Annotations: map[string]string{e.meant: e.value}}}
}

// danger returns a further sentence if correcting the entry of a class can shorten a delay.
func (e entry) danger(class *storagev1.StorageClass, flag *time.Duration) string {
	const erases = "and erase the data of volumes that were released longer ago"
	switch e.meant {
	case wellknown.AnnRebind:
		return ""
	case wellknown.AnnTemporaryOwners:
		return ". Once it is corrected, new PVCs with such owners get no delete delay"
	}
	// A class with Retain may still have volumes with Delete.
	deleting := *class
	deleting.ReclaimPolicy = nil
	current := OfClass(&deleting, flag).delay
	wished, err := delay.Parse(e.value)
	_, annotated := delay.OfClass(class)
	switch {
	case current.Err != nil:
		return ". Released volumes are currently kept indefinitely: a valid delay would shorten that, " + erases
	case err == nil && wished < current.Duration:
		return fmt.Sprintf(". Correcting it would shorten the delay from %s to %s, %s", delay.Format(current.Duration), delay.Format(wished), erases)
	case annotated:
		return ""
	}
	return ". That overrides any longer delay from a PersistentVolume or --delete-delay, even for volumes that are already waiting"
}

// onClaim returns what is wrong with the entry of a claim; empty for nothing. It never suggests the claim's value for
// the class, where it would decide about the data of other users.
func (e entry) onClaim(class *storagev1.StorageClass) string {
	switch {
	case e.meant == wellknown.AnnDeleteDelay:
		return fmt.Sprintf("%s has no effect on a PVC: %s is an annotation for StorageClasses and PersistentVolumes. Leave the class as it is, "+
			"because its value applies to all of its volumes. To keep this volume, set the reclaim policy of its PersistentVolume to Retain", e, e.meant)
	case e.meant == wellknown.AnnTemporaryOwners:
		return fmt.Sprintf("%s has no effect on a PVC: %s is an annotation for StorageClasses, and applies to all of their PVCs. Remove it", e, e.meant)
	case e.isRead() && e.wantedValue() != "":
		return fmt.Sprintf(`%s has the invalid value %.50q: write "false" to decline the PVC's earlier volume, or remove it`, e, e.value)
	}
	optsOut := !rebind.Enabled(e.corrected())
	classGrants := rebind.Enabled(class) && (!rebind.ChecksNamespace(class) || strings.EqualFold(e.value, rebind.SameNamespace))
	// A class that cannot be seen may well grant it.
	if e.isRead() && (optsOut || classGrants || class == nil) {
		return ""
	}
	return fmt.Sprintf(`%s has no effect: the StorageClass decides whether PVCs get their earlier volumes, `+
		`and a PVC can only decline, with the annotation %s: "false"`, e, e.meant)
}

package audit

import (
	"fmt"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// migration translates the PersistentVolumes of in-tree plugins to their CSI form. It remembers the
// failures, because the volume of an untranslated PersistentVolume wrongly looks unused.
type migration struct {
	translator provisioning.Translator
	// failures holds the errors of the translator, by the name of the PersistentVolume.
	failures map[string]error
}

func newMigration(translator provisioning.Translator) *migration {
	return &migration{translator: translator, failures: map[string]error{}}
}

// toCSI implements Config.ToCSI.
func (m *migration) toCSI(pv *corev1.PersistentVolume) (*corev1.PersistentVolume, error) {
	translated, err := m.translator.TranslateToCSI(pv)
	// An error is expected for a plugin that no CSI driver replaces, such as NFS.
	if err != nil && m.translator.IsMigratable(pv) {
		m.failures[pv.Name] = err
	}
	return translated, err
}

// notes returns a warning for each PersistentVolume that could not be translated, sorted by name.
func (m *migration) notes() []string {
	var notes []string
	for _, name := range slices.Sorted(maps.Keys(m.failures)) {
		notes = append(notes, fmt.Sprintf(
			"PersistentVolume %s may use any of these volumes: its volume ID is unknown (%v).", name, m.failures[name]))
	}
	return notes
}

package audit

import (
	"fmt"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// migration translates PersistentVolumes of in-tree plugins. It keeps the failures, because the volume of such a
// PersistentVolume looks unused.
type migration struct {
	translator provisioning.Translator
	failures   map[string]error // by the name of the PersistentVolume
}

func newMigration(translator provisioning.Translator) *migration {
	return &migration{translator: translator, failures: map[string]error{}}
}

func (m *migration) toCSI(pv *corev1.PersistentVolume) (*corev1.PersistentVolume, error) {
	translated, err := m.translator.TranslateToCSI(pv)
	if err != nil && m.translator.IsMigratable(pv) {
		m.failures[pv.Name] = err
	}
	return translated, err
}

func (m *migration) notes() (notes []string) {
	for _, name := range slices.Sorted(maps.Keys(m.failures)) {
		notes = append(notes, fmt.Sprintf(
			"PersistentVolume %s may use any of these volumes: its volume ID is unknown (%v).", name, m.failures[name]))
	}
	return notes
}

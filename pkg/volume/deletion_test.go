package volume

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/outcome"
	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
)

func TestOwned(t *testing.T) {
	t.Parallel()
	const driver, inTree = "csi.example.com", "kubernetes.io/example"
	const by, to = "pv.kubernetes.io/provisioned-by", "pv.kubernetes.io/migrated-to"
	for name, tc := range map[string]struct {
		annotations map[string]string
		csiDriver   string // "" for no CSI source
		noInTree    bool
		want        bool
	}{
		"provisioned by the driver":                              {annotations: map[string]string{by: driver}, csiDriver: driver, want: true},
		"provisioned by the plugin":                              {annotations: map[string]string{by: inTree}, want: true},
		"provisioned by the plugin and migrated":                 {annotations: map[string]string{by: inTree, to: driver}, want: true},
		"provisioned by the plugin of another driver":            {annotations: map[string]string{by: inTree}, noInTree: true},
		"provisioned by another, migrated to the driver":         {annotations: map[string]string{by: "other", to: driver}, want: true},
		"provisioned by another, source of the driver":           {annotations: map[string]string{by: "other"}, csiDriver: driver},
		"provisioned by an empty name":                           {annotations: map[string]string{by: ""}, csiDriver: driver},
		"provisioned by the driver, source of another":           {annotations: map[string]string{by: driver}, csiDriver: "other"},
		"provisioned by the plugin, migrated, source of another": {annotations: map[string]string{by: inTree, to: driver}, csiDriver: "other"},
		"static, source of the driver":                           {csiDriver: driver, want: true},
		"static, source with the plugin's name":                  {csiDriver: inTree, want: true},
		"static, source of another":                              {csiDriver: "other"},
		"static, source of another, migrated to the driver":      {annotations: map[string]string{to: driver}, csiDriver: "other"},
		"static in-tree, migrated to the driver":                 {annotations: map[string]string{to: driver}, want: true},
		"static in-tree, migrated to another":                    {annotations: map[string]string{to: "other"}},
		"static in-tree":                                         {},
		"no plugin and no annotation":                            {noInTree: true},
		"no plugin and empty annotations":                        {annotations: map[string]string{by: "", to: ""}, noInTree: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			pv := &corev1.PersistentVolume{Annotations: tc.annotations}
			if tc.csiDriver != "" {
				pv.Spec.CSI = &corev1.CSIPersistentVolumeSource{Driver: tc.csiDriver}
			}
			plugin := inTree
			if tc.noInTree {
				plugin = ""
			}
			if got := Owned(pv, driver, plugin); got != tc.want {
				t.Errorf("got %v, want %v", got, tc.want)
			}
		})
	}
}

func TestDeletedWithoutVolume(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		policy                 corev1.PersistentVolumeReclaimPolicy
		terminating, finalizer bool
		want                   bool
	}{
		"not deleted":                        {corev1.PersistentVolumeReclaimDelete, false, true, false},
		"not deleted, without the finalizer": {corev1.PersistentVolumeReclaimDelete, false, false, false},
		"not deleted, to be retained":        {corev1.PersistentVolumeReclaimRetain, false, true, false},
		"terminating":                        {corev1.PersistentVolumeReclaimDelete, true, true, false},
		"terminating, without the finalizer": {corev1.PersistentVolumeReclaimDelete, true, false, true},
		"terminating, to be retained":        {corev1.PersistentVolumeReclaimRetain, true, true, true},
	} {
		pv := &corev1.PersistentVolume{Spec: corev1.PersistentVolumeSpec{PersistentVolumeReclaimPolicy: tc.policy}}
		if tc.terminating {
			pv.DeletionTimestamp = &metav1.Time{}
		}
		if tc.finalizer {
			pv.Finalizers = []string{"external-provisioner.volume.kubernetes.io/finalizer"}
		}
		if got := DeletedWithoutVolume(pv); got != tc.want {
			t.Errorf("%s: got %v, want %v", name, got, tc.want)
		}
	}
}

// All combinations of reclaim policy, phase, deletion and finalizer. Those that are not listed need no change.
func TestNeededFinalizerChangeAndShouldDelete(t *testing.T) {
	t.Parallel()
	type state struct {
		policy                 corev1.PersistentVolumeReclaimPolicy
		phase                  corev1.PersistentVolumePhase
		terminating, finalizer bool
	}
	const (
		del                                          = corev1.PersistentVolumeReclaimDelete
		pending, available, bound, released, failedP = corev1.VolumePending, corev1.VolumeAvailable, corev1.VolumeBound, corev1.VolumeReleased, corev1.VolumeFailed
	)
	changes := map[state]FinalizerChange{
		{del, bound, false, false}:   AddFinalizer,
		{del, pending, true, true}:   RemoveFinalizer,
		{del, available, true, true}: RemoveFinalizer,
		{del, "", true, true}:        RemoveFinalizer,
	}
	deleted := map[state]bool{
		{del, released, false, false}: true,
		{del, released, false, true}:  true,
		{del, released, true, true}:   true,
		{del, failedP, true, true}:    true,
	}
	for _, policy := range []corev1.PersistentVolumeReclaimPolicy{del, corev1.PersistentVolumeReclaimRetain, corev1.PersistentVolumeReclaimRecycle, ""} {
		for _, phase := range []corev1.PersistentVolumePhase{pending, available, bound, released, failedP, ""} {
			for i := range 4 {
				s := state{policy, phase, i&1 != 0, i&2 != 0}
				pv := &corev1.PersistentVolume{
					Finalizers: []string{"kubernetes.io/pv-protection"},
					Spec:       corev1.PersistentVolumeSpec{PersistentVolumeReclaimPolicy: s.policy},
					Status:     corev1.PersistentVolumeStatus{Phase: s.phase},
				}
				if s.terminating {
					pv.DeletionTimestamp = &metav1.Time{}
				}
				if s.finalizer {
					pv.Finalizers = append(pv.Finalizers, "external-provisioner.volume.kubernetes.io/finalizer")
				}
				want := changes[s]
				if policy != del && s.finalizer {
					want = RemoveFinalizer
				}
				if got := NeededFinalizerChange(pv); got != want {
					t.Errorf("NeededFinalizerChange(%+v) = %s, want %s", s, got, want)
				}
				if ShouldDelete(pv) {
					t.Errorf("%+v: the volume is deleted without a claimRef", s)
				}
				pv.Spec.ClaimRef = &corev1.ObjectReference{UID: "claim"}
				if got := ShouldDelete(pv); got != deleted[s] {
					t.Errorf("ShouldDelete(%+v) = %v, want %v", s, got, deleted[s])
				}
				if NeededFinalizerChange(pv) == RemoveFinalizer && ShouldDelete(pv) {
					t.Errorf("%+v: the finalizer is removed before the volume is deleted", s)
				}
			}
		}
	}
}

// A provisioned PersistentVolume is Pending until it is bound. If it is deleted then, the finalizer must remain until its volume is deleted.
func TestNeededFinalizerChangeBeforeBinding(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		ref  *corev1.ObjectReference
		want FinalizerChange
	}{
		"no claim":                {want: RemoveFinalizer},
		"claimRef without a UID":  {ref: &corev1.ObjectReference{Namespace: "team-a", Name: "data"}, want: RemoveFinalizer},
		"provisioned for a claim": {ref: &corev1.ObjectReference{Namespace: "team-a", Name: "data", UID: testUID}, want: KeepFinalizer},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			for _, phase := range []corev1.PersistentVolumePhase{"", corev1.VolumePending, corev1.VolumeAvailable} {
				pv := &corev1.PersistentVolume{
					DeletionTimestamp: &metav1.Time{}, Finalizers: []string{wellknown.FinalizerPV},
					Spec:   corev1.PersistentVolumeSpec{ClaimRef: tc.ref, PersistentVolumeReclaimPolicy: corev1.PersistentVolumeReclaimDelete},
					Status: corev1.PersistentVolumeStatus{Phase: phase},
				}
				if got := NeededFinalizerChange(pv); got != tc.want {
					t.Errorf("phase %q: got %s, want %s", phase, got, tc.want)
				}
			}
		})
	}
}

func TestDeletionSecret(t *testing.T) {
	t.Parallel()
	const (
		name      = "volume.kubernetes.io/provisioner-deletion-secret-name"
		namespace = "volume.kubernetes.io/provisioner-deletion-secret-namespace"
		beta      = "volume.beta.kubernetes.io/storage-class"
	)
	class := func(secretName, secretNamespace string) *storagev1.StorageClass {
		return &storagev1.StorageClass{Parameters: map[string]string{
			"csi.storage.k8s.io/secret-name": secretName, "csi.storage.k8s.io/secret-namespace": secretNamespace,
		}}
	}
	claim := &corev1.ObjectReference{Namespace: "team-a", Name: "data"}
	for title, tc := range map[string]struct {
		annotations map[string]string
		className   string
		claim       *corev1.ObjectReference
		class       *storagev1.StorageClass
		wantClass   string
		want        *corev1.SecretReference
		wantNote    string
		wantErr     string
	}{
		"recorded": {
			annotations: map[string]string{name: "s", namespace: "ns"}, className: "fast", class: class("other", "other"),
			want: &corev1.SecretReference{Name: "s", Namespace: "ns"},
		},
		"recorded as empty": {
			annotations: map[string]string{name: "", namespace: ""}, className: "fast", class: class("other", "other"), claim: claim,
		},
		"recorded with an empty name":      {annotations: map[string]string{name: "", namespace: "ns"}, className: "fast", class: class("o", "o"), claim: claim},
		"recorded with an empty namespace": {annotations: map[string]string{name: "s", namespace: ""}, className: "fast", class: class("o", "o"), claim: claim},
		"only the annotation of the name": {
			annotations: map[string]string{name: "s"}, className: "fast", class: class("${pvc.name}", "${pvc.namespace}"), claim: claim,
			wantClass: "fast", want: &corev1.SecretReference{Name: "data", Namespace: "team-a"},
		},
		"only the annotation of the namespace": {
			annotations: map[string]string{namespace: "ns"}, className: "fast", class: class("${pv.name}", "ns"), claim: claim,
			wantClass: "fast", want: &corev1.SecretReference{Name: "static", Namespace: "ns"},
		},
		"neither annotations nor class":    {class: class("s", "ns"), claim: claim},
		"an empty beta annotation":         {annotations: map[string]string{beta: ""}, className: "fast", claim: claim},
		"the class of the beta annotation": {annotations: map[string]string{beta: "old"}, className: "fast", claim: claim, wantClass: "old", wantNote: "StorageClass"},
		"the class does not exist":         {className: "fast", claim: claim, wantClass: "fast", wantNote: "StorageClass"},
		"no claimRef":                      {className: "fast", class: class("s", "ns"), wantClass: "fast", wantNote: "PVC"},
		"a class without a secret":         {className: "fast", class: &storagev1.StorageClass{}, claim: claim, wantClass: "fast"},
		"a template with an annotation of a deleted claim": {
			className: "fast", class: class("${pvc.annotations['a']}", "ns"), claim: claim, wantClass: "fast", wantErr: "pvc.annotations['a']",
		},
		"a name without a namespace": {
			className: "fast", claim: claim, wantClass: "fast", wantErr: "both must be specified",
			class: &storagev1.StorageClass{Parameters: map[string]string{"csiProvisionerSecretName": "s"}},
		},
	} {
		t.Run(title, func(t *testing.T) {
			t.Parallel()
			pv := &corev1.PersistentVolume{
				Name: "static", Annotations: tc.annotations,
				Spec: corev1.PersistentVolumeSpec{StorageClassName: tc.className, ClaimRef: tc.claim},
			}
			if got := DeletionClass(pv); got != tc.wantClass {
				t.Errorf("class %q, want %q", got, tc.wantClass)
			}
			got, note, err := DeletionSecret(pv, tc.class, nil)
			if (err != nil) != (tc.wantErr != "") || err != nil && (!strings.Contains(err.Error(), tc.wantErr) || outcome.Of(err) != outcome.Unchanged) {
				t.Errorf("error %v, want one that contains %q", err, tc.wantErr)
			}
			if (note != "") != (tc.wantNote != "") || !strings.Contains(note, tc.wantNote) {
				t.Errorf("note %q, want one that contains %q", note, tc.wantNote)
			}
			if diff := cmp.Diff(tc.want, got); diff != "" {
				t.Errorf("reference (-want +got):\n%s", diff)
			}
		})
	}
}

package delay

import (
	"encoding/json"
	"errors"
	"maps"
	"os"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

func TestDaysAreCopiedAsHours(t *testing.T) {
	t.Parallel()
	for value, want := range map[string]string{
		"0": "0", "90m": "90m", "7d": "168h", "1d12h": "36h", "1d30m": "24h30m0s", "0d2s": "2s", "0d": "0s", "36500d": "876000h",
	} {
		length, err := Parse(value)
		asEarlierReleasesRead, errEarlier := time.ParseDuration(InHours(value))
		if err != nil || errEarlier != nil || length != asEarlierReleasesRead || InHours(value) != want {
			t.Errorf("%q is %s (%v), and is copied as %q; want %q", value, length, err, InHours(value), want)
		}
	}
}

func TestInvalidValues(t *testing.T) {
	t.Parallel()
	for _, value := range []string{"", "72", "d", "-1h", "-1d", "1d-1h", "1.5d", "12h1d", "1d1d", "7days", "1w", "999999d", "65535d2000000h"} {
		if IsValid(value) || InDays(value) || InHours(value) != value {
			t.Errorf("%q is taken for valid, or is changed to %q", value, InHours(value))
		}
	}
}

func ownedClaim(kind string, isController bool) *corev1.PersistentVolumeClaim {
	claim := fixture.Claim("data").UID("5d1c7a52-0b1e-4f0a-9a57-3c2f6f1d8e44").Obj()
	claim.OwnerReferences = []metav1.OwnerReference{{Kind: kind, Controller: &isController}}
	return claim
}

func classForBackups() *storagev1.StorageClass {
	return fixture.Class("c").Annotation(wellknown.AnnDeleteDelay, "7d").Annotation(wellknown.AnnTemporaryOwners, "Pod, DataUpload,").Obj()
}

// The mark is a stored format: each release must read the golden file.
func TestMarkOfATemporaryVolume(t *testing.T) {
	t.Parallel()
	claim := ownedClaim("DataUpload", true)
	pv := fixture.PV("pv").BoundTo(claim).Obj()
	pv.Annotations = nil
	golden, err := os.ReadFile("testdata/v1-temporary.json")
	if err := errors.Join(err, json.Unmarshal(golden, &pv.Annotations)); err != nil {
		t.Fatal(err)
	}
	if got := ForNewVolume(claim, classForBackups()); !maps.Equal(got, pv.Annotations) {
		t.Errorf("got %v, want %s", got, golden)
	}
	if !IsTemporary(pv) || !IsTemporary(AsReleased(pv)) {
		t.Error("the mark is not read")
	}
	pv.Spec.ClaimRef.UID = "moved"
	if IsTemporary(pv) {
		t.Error("the mark counts for another claim")
	}
}

func TestOtherClaimsAreNotTemporary(t *testing.T) {
	t.Parallel()
	for name, annotations := range map[string]map[string]string{
		"no owner":                       ForNewVolume(fixture.Claim("data").UID("u").Obj(), classForBackups()),
		"another kind":                   ForNewVolume(ownedClaim("StatefulSet", true), classForBackups()),
		"an owner that is no controller": ForNewVolume(ownedClaim("Pod", false), classForBackups()),
		"the class names no owners":      ForNewVolume(ownedClaim("Pod", true), fixture.Class("c").Obj()),
	} {
		if _, marked := annotations[wellknown.AnnTemporary]; marked {
			t.Errorf("%s: got %v", name, annotations)
		}
	}
}

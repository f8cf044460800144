package retention

import (
	"errors"
	"regexp"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/rebind"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

func TestOfClass(t *testing.T) {
	t.Parallel()
	none := new(time.Duration(0))
	for _, tc := range []struct {
		class   *fixture.ClassBuilder
		flag    *time.Duration
		outcome Outcome
		text    string
	}{
		{classWith(rebindKey, "true"), none, Deleted, "deleted immediately; does not rebind"},
		{classWith(), nil, Unknown, "--delete-delay, which is unknown"},
		{classWith(), new(90 * time.Minute), Kept, "kept for 1h30m"},
		{classWith(delayKey, "0"), new(time.Hour), Deleted, "deleted immediately"},
		{classWith(delayKey, "3d", rebindKey, "true"), nil, Kept, "kept for 72h; rebinds"},
		{classWith(delayKey, "72", rebindKey, "yes"), nil, Kept, `"72" is corrected; does not rebind`},
		{classWith(delayKey, "72h", ownersKey, "Pod"), nil, Kept, `immediately if the PVC's owner is one of "Pod"`},
		{classWith(rebindKey, "always").Policy(corev1.PersistentVolumeReclaimRetain), nil, Retained, "retained; rebinds"},
	} {
		if got := OfClass(tc.class.Obj(), Serving{DelayFlag: tc.flag}); got.Outcome != tc.outcome || !strings.Contains(got.Text, tc.text) {
			t.Errorf("got %+v, want %s and %q", got, tc.outcome, tc.text)
		}
	}
}

func TestOfVolume(t *testing.T) {
	t.Parallel()
	claim := func() *fixture.ClaimBuilder {
		return fixture.Claim("c").UID("u").Class("c").Bound("pv").Annotation(storagehelpers.AnnBoundByController, "yes")
	}
	pv := func() *fixture.PVBuilder {
		return fixture.PV("pv").ProvisionedBy("d").Class("c").BoundTo(claim().Obj())
	}
	class := classWith(delayKey, "72h", rebindKey, "always").Obj()
	for _, tc := range []struct {
		claim *fixture.ClaimBuilder
		pv    *fixture.PVBuilder
		class *storagev1.StorageClass
		want  string
	}{
		{claim(), pv(), class, "^kept for 72h; rebinds"},
		{claim().FromSnapshot("s"), pv(), class, "^kept for 72h; does not"},
		{claim().Annotation(rebindKey, "false"), pv(), class, "^kept for 72h; does not"},
		{claim(), pv().Annotation(delayKey, "30d"), class, "^kept for 72h, .* overrides .* 720h"},
		{claim(), pv().Annotation(delayKey, "30d"), nil, "^kept for at least 720h[^;]*$"},
		{claim(), pv().Annotation(wellknown.AnnTemporary, "u"), class, "^deleted immediately.*temporary; does not"},
		{claim(), pv().Annotation(wellknown.AnnTemporary, "earlier"), class, "^kept for 72h; rebinds"},
		{claim(), pv().Terminating(), class, "^deleted immediately.*being deleted.*; does not"},
		{claim(), pv().Terminating().Policy(corev1.PersistentVolumeReclaimRetain), class, "^retained, but .*; does not"},
		{claim(), pv().Driver("io.openebs.csi-mayastor").Terminating().Policy(corev1.PersistentVolumeReclaimRetain), nil, "^at risk.* Copy the files"},
	} {
		next := rebind.Decide(NextClaim(provisioning.Settings{Driver: "d"}, tc.claim.Obj(), tc.pv.Obj(), tc.class))
		if got := OfVolume(tc.pv.Obj(), tc.class, Serving{}, next.Action == rebind.Bind).Text; !regexp.MustCompile(tc.want).MatchString(got) {
			t.Errorf("got %q, want %q", got, tc.want)
		}
	}
}

func TestOnlyCSIProvisionerSparesFiles(t *testing.T) {
	t.Parallel()
	const spared = "csi-provisioner will keep its files, because its directory is a whole export"
	class := fixture.Class("c").Parameters(map[string]string{"server": "nas", "subDir": "/"}).Obj()
	fate := OfClass(class, Serving{})
	if !strings.HasSuffix(fate.Text, spared) || !fate.NeedsOurs() {
		t.Errorf("got %+v, want it to need csi-provisioner, and to end in %q", fate, spared)
	}
	if got := OfClass(class, Serving{Program: ExternalProvisioner}).Text; got != deletedImmediately {
		t.Errorf("under external-provisioner, got %q", got)
	}

	for _, serving := range []Serving{{}, {Program: CSIProvisioner}, {Program: ExternalProvisioner}} {
		held := Held{PV: fixture.PV("pv").Obj(), Serving: serving, KeptBecause: errors.New("its directory is a whole export")}
		if got := held.AfterPodExit().Text; strings.HasSuffix(got, spared) == serving.IsOriginal() {
			t.Errorf("with %+v, got %q", serving, got)
		}
	}
}

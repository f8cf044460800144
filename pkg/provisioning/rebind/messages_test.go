package rebind

import (
	"regexp"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/base/text"
)

const withThreeCommands = "an older and a newer volume"

// messagesWithCommands returns the messages for names of these lengths. The first is that of the
// PVC's name, and of its namespace.
func messagesWithCommands(nameLength, pvNameLength int) map[string]string {
	const uid = "00000000-0000-0000-0000-000000000000"
	long := strings.Repeat("x", nameLength)
	f, pv := recreated()
	f.Claim.Namespace = long
	f.Claim.Name = long
	f.Claim.UID = uid
	pv.Name = strings.Repeat("x", pvNameLength)
	pv.Spec.ClaimRef = &corev1.ObjectReference{Namespace: long, Name: long, UID: "11111111-1111-1111-1111-111111111111"}
	pv.Spec.Capacity = nil

	named := f.Claim.DeepCopy()
	named.Spec.VolumeName = pv.Name
	newer := f
	newer.NamespaceCreated = released
	v := VolumeOf(f.Settings, pv, f.Class, released)
	return map[string]string{
		"a misfit":                    decideAbout(f, pv).Cause.Error(),
		"several volumes":             decideAbout(f, pv, pv, pv, pv, pv).Cause.Error(),
		"a newer namespace":           decideAbout(newer, pv).Cause.Error(),
		withThreeCommands:             errNeedsAdministrator(f.Claim, v, []PVWithDelay{{PV: pv.DeepCopy()}}).Error(),
		"a restored PVC":              errRestored(f.Claim, v).Error(),
		"a named volume":              errNamedVolumeRefused(f.Claim, PassedOver{PVWithDelay: v, Reason: OlderThanNamespace}).Error(),
		"a named, unprotected volume": errNamedVolumeRefused(f.Claim, PassedOver{PVWithDelay: v, Reason: Unprotected}).Error(),
		"a named volume that predates the namespace": errNeedsAdministrator(named, v, nil).Error(),
		"a late PVC": PassedOver{PVWithDelay: v, Reason: TooLate}.Warning(),
	}
}

func TestCommandsFitIntoAnEvent(t *testing.T) {
	t.Parallel()
	messages := messagesWithCommands(63, 63)
	// With such names, package events leaves out the last of three commands, which must not be one that
	// leads to data. With usual names, all fit.
	mustFit, mayBeLeftOut, _ := strings.Cut(messages[withThreeCommands], ". For a new, empty volume")
	if commands := hint.FindCommands(mayBeLeftOut); len(commands) != 1 {
		t.Errorf("an event can lose %d commands: %s", len(commands), mayBeLeftOut)
	}
	messages[withThreeCommands] = mustFit
	messages["usual names"] = messagesWithCommands(30, 40)[withThreeCommands]

	for name, message := range messages {
		if len(message) > text.MaxEventBytes {
			t.Errorf("%s has %d bytes: %s", name, len(message), message)
		}
	}
}

func TestTenantIsToldWhoCanChangeAVolume(t *testing.T) {
	t.Parallel()
	ofVolume := regexp.MustCompile(`kubectl (patch|annotate --overwrite) pv |explain pv/`)
	for name, message := range messagesWithCommands(63, 40) {
		previous := 0
		for _, command := range hint.FindCommands(message) {
			introduction := message[previous:command[0]]
			if ofVolume.MatchString(message[command[0]:command[1]]) && !strings.Contains(introduction, "an administrator") {
				t.Errorf("%s: %s", name, message)
			}
			previous = command[1]
		}
	}
}

func TestExclusionWarnsOfALatePaste(t *testing.T) {
	t.Parallel()
	want := regexp.MustCompile("For each VOLUME .* only while the PVC waits, or a reinstall gets the wrong volume: `kubectl annotate --overwrite pv VOLUME")
	if message := messagesWithCommands(63, 40)["several volumes"]; !want.MatchString(message) {
		t.Error(message)
	}
}

func TestPVCThatNamesItsVolumeIsWarnedOfDeletingIt(t *testing.T) {
	t.Parallel()
	warning := regexp.MustCompile("cannot get another one. .*[Dd]eleting the PVC can erase the data")
	f, pv := recreated()
	f.Claim.Spec.VolumeName = pv.Name
	passedOver := PassedOver{PVWithDelay: VolumeOf(f.Settings, pv, f.Class, released), Reason: TooLate}

	for _, message := range []string{errNamedVolumeRefused(f.Claim, passedOver).Error(), FreshVolumeAdvice(f.Claim)} {
		if !warning.MatchString(message) {
			t.Errorf("no warning: %s", message)
		}
	}

	pv.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimRetain
	if message := errNamedVolumeRefused(f.Claim, passedOver).Error(); warning.MatchString(message) {
		t.Errorf("a warning in spite of Retain: %s", message)
	}
}

package e2e

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/shield"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/manual"
)

// These tests are about what deleted, status and explain say after a rollback, and what their commands do.

var printedCommand = regexp.MustCompile(`(?m)^ +(?:Next +)?(kubectl .*)$`)

// commandsOf runs the plugin, and returns the commands in its output that match the pattern.
func commandsOf(ws *manual.Workstation, arguments, pattern string) []string {
	_, printed := ws.Try("kubectl csi-provisioner " + arguments)
	var commands []string
	for _, match := range printedCommand.FindAllStringSubmatch(printed, -1) {
		commands = append(commands, match[1])
	}
	matches := regexp.MustCompile(pattern).MatchString
	return slices.DeleteFunc(commands, func(command string) bool { return !matches(command) })
}

// onlyCommand returns the one command that explain has for the PV.
func (s *environment) onlyCommand(ws *manual.Workstation, data userData, pattern string) string {
	s.t.Helper()
	commands := commandsOf(ws, "explain pv/"+data.pv.Name, pattern)
	if len(commands) != 1 {
		s.t.Fatalf("explain prints %q, want one command like %s", commands, pattern)
	}
	return commands[0]
}

func (s *environment) wantListedAsHeld(data userData) {
	s.t.Helper()
	type row struct{ Volume, Deletion string }
	listed, _ := ask[struct{ Volumes []row }](s.t, s.Cluster.Kubeconfig(), "deleted", "-n", s.Namespace)
	expect(s.t, slices.Contains(listed.Volumes, row{data.pv.Name, "held"}), data.pv.Name+" to be held", listed)
}

func (s *environment) wantErasedByOriginal(data userData) {
	s.t.Helper()
	s.awaitOnlyPVs()
	files, _ := s.Driver.Files(data.pv.Spec.CSI.VolumeHandle)
	expect(s.t, len(files) == 0, "the files to be erased", files)
}

// rollBackWhileWaiting returns a volume whose class has this delay, and that waits for it under external-provisioner.
func rollBackWhileWaiting(t *testing.T, delay string) (s *environment, data userData, stopOriginal func()) {
	t.Helper()
	cluster.Long(t, "many commands")
	s = withFiles(t, memdriver.Habits{})
	s.startInPod()
	data = s.createAndFill("data", s.Class(t, fixture.Class("c").Annotation(wellknown.AnnDeleteDelay, delay)))
	s.release(data.pv)
	s.awaitDelayOf(data)
	return s, data, s.bringOriginalBack()
}

// awaitDelayOf waits until the sidecar has protected the released volume as well as it can.
func (s *environment) awaitDelayOf(data userData) {
	s.t.Helper()
	s.awaitVerdict(data.pv.Name, func(event corev1.Event) bool { return strings.Contains(event.Message, "the volume is kept") })
	s.passBy()
}

func TestWaitingVolumeIsHeldUnderTheOriginal(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "many commands")
	for name, tc := range map[string]struct {
		flag, annotation string
		isStatic         bool
	}{
		"class":   {flag: "0", annotation: "24h"},
		"flag":    {flag: "24h"},
		"invalid": {flag: "0", annotation: "soon"},
		"static":  {flag: "24h", isStatic: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := withFiles(t, memdriver.Habits{})
			s.startInPod("--delete-delay=" + tc.flag)
			class := fixture.Class("c")
			if tc.annotation != "" {
				class.Annotation(wellknown.AnnDeleteDelay, tc.annotation)
			}
			data := s.createAndFill("data", s.Class(t, class))
			if tc.isStatic {
				s.changePV(data.pv.Name, func(pv *corev1.PersistentVolume) { delete(pv.Annotations, wellknown.AnnProvisionedBy) })
			}
			s.release(data.pv)
			s.awaitDelayOf(data)
			s.bringOriginalBack()

			s.wantIntact(data)
			s.wantListedAsHeld(data)
			s.wantAnswer(s.Cluster.Kubeconfig(), "deleted", 0, "explain pv/VOLUME")
			s.agreeOn("pv/"+data.pv.Name, "Shielded", false)

			ws := manual.NewWorkstation(t, s.World)
			ws.Run(s.onlyCommand(ws, data, removesShield))
			s.wantErasedByOriginal(data)
		})
	}
}

func TestDeletedPVStaysUnderTheOriginalUntilItIsErased(t *testing.T) {
	t.Parallel()
	s, data, _ := rollBackWhileWaiting(t, "24h")
	s.deletePV(data.pv.Name)
	s.originalPassesBy()
	s.wantIntact(data)
	s.wantListedAsHeld(data)
	s.agreeOn("pv/"+data.pv.Name, "Shielded", true)

	ws := manual.NewWorkstation(t, s.World)
	ws.Run(s.onlyCommand(ws, data, removesShield))
	s.wantErasedByOriginal(data)
}

func TestErasingCommandAfterUndeleteErasesNothing(t *testing.T) {
	t.Parallel()
	s, data, _ := rollBackWhileWaiting(t, "24h")
	ws := manual.NewWorkstation(t, s.World)
	erase := s.onlyCommand(ws, data, removesShield)
	ws.Try(s.onlyCommand(ws, data, "undelete") + " --trust-namespace")

	code, _ := ws.Try(erase)
	expect(t, code != 0, "the command to fail")
	s.originalPassesBy()
	s.Claim(t, fixture.Claim("data").Class(data.pv.Spec.StorageClassName))
	s.wantDataIn("data", data)
}

func TestErasingCommandAfterOurReturnErasesNothing(t *testing.T) {
	t.Parallel()
	s, data, stopOriginal := rollBackWhileWaiting(t, "24h")
	ws := manual.NewWorkstation(t, s.World)
	erase := s.onlyCommand(ws, data, removesShield)
	stopOriginal()
	s.startInPod()

	ws.Try(erase)
	s.awaitPV(data.pv.Name, "has the shield again", shield.Has)
	s.wantKept(data)
}

func TestNoCommandErasesAHeldVolumeThatWeWouldKeep(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "many commands")
	for name, tc := range map[string]struct {
		subDir, cause string
		surround      func(*environment, userData)
	}{
		"a whole export": {"/", "is a whole export", func(*environment, userData) {}},
		"an inner volume": {"k8s", "contains the volume of", func(s *environment, _ userData) {
			s.createAndFill("inner", s.Class(s.t, fixture.Class("inner").Parameters(subDirClass("k8s/${pv.metadata.name}").Obj().Parameters)))
		}},
		"a hand-written PV": {"${pv.metadata.name}", "is referenced by the path", func(s *environment, data userData) {
			s.openToSecondNamespace(data.pv)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := withFiles(t, nested)
			s.startInPod()
			class := s.Class(t, subDirClass(tc.subDir).Annotation(wellknown.AnnDeleteDelay, "24h"))
			data := s.createAndFill("data", class)
			tc.surround(s, data)
			s.release(data.pv)
			s.awaitDelayOf(data)
			s.bringOriginalBack()

			ws, explain := manual.NewWorkstation(t, s.World), "explain pv/"+data.pv.Name
			wantNoErasure := func(when string) {
				s.wantAnswer(s.Cluster.Kubeconfig(), "deleted -o wide", 0, when)
				wantOutput(t, strings.Join(strings.Fields(ws.Run("kubectl csi-provisioner "+explain)), " "), tc.cause)
				commands := commandsOf(ws, explain+" -o wide", removesShield)
				expect(t, len(commands) == 0, "no command that removes the shield", commands)
			}
			wantNoErasure("once that delay has ended, at")
			s.setDeleteDelay(class, "1ms")
			wantNoErasure("because that delay has ended")

			// The way out removes only the PV.
			ws.Run(s.onlyCommand(ws, data, "Policy: Retain"))
			ws.Run(s.onlyCommand(ws, data, removesShield))
			s.deletePV(data.pv.Name)
			s.awaitVerdict(data.pv.Name, func(corev1.Event) bool { return false })
			s.originalPassesBy()
			s.wantIntact(data)
		})
	}
}

func TestEachCommandOfStatusIsHarmlessAfterARollback(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "many commands")
	s := withFiles(t, memdriver.Habits{})
	s.startInPod()
	class := s.Class(t, fixture.Class("c").Annotation(wellknown.AnnDeleteDelay, "24h"))
	volumes := map[string]userData{}
	for _, name := range []string{"waiting", "deleted", "retained", "reserved", "requested"} {
		volumes[name] = s.createAndFill(name, class)
		s.release(volumes[name].pv)
		s.awaitDelayOf(volumes[name])
	}
	s.bringOriginalBack()
	s.deletePV(volumes["deleted"].pv.Name)
	s.setReclaimPolicy(volumes["retained"].pv.Name, corev1.PersistentVolumeReclaimRetain)
	s.changePV(volumes["reserved"].pv.Name, func(pv *corev1.PersistentVolume) { pv.Spec.ClaimRef.UID = "" })
	s.awaitPV(volumes["reserved"].pv.Name, "is Available", func(pv *corev1.PersistentVolume) bool { return !isReleased(pv) })
	s.Claim(t, fixture.Claim("copy").Class(class).Volume(volumes["requested"].pv.Name))

	ws, status := manual.NewWorkstation(t, s.World), "status --driver="+s.Driver.Name()
	removals := commandsOf(ws, status, removesShield)
	expect(t, len(removals) == 2, "a command for each of the two stale shields", removals)
	for _, command := range commandsOf(ws, status+" -o wide", "") {
		ws.Try(command)
	}

	s.originalPassesBy()
	for _, data := range volumes {
		s.wantIntact(data)
	}
	removals = commandsOf(ws, status, removesShield)
	expect(t, len(removals) == 0, "no stale shield to be left", removals)
}

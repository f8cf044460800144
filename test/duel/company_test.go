package duel

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// encounter is a round of a story. It begins and ends with a bound claim "data".
type encounter struct {
	name string
	play func(*companyStory)
}

var encounters = []encounter{
	{"an Available volume", (*companyStory).meetAvailableVolumes},
	{"a second tenant", (*companyStory).meetStrangers},
	{"an undo by hand after an opt-out", (*companyStory).undoOptOut},
	{"an undo by hand in a new namespace", (*companyStory).undoNewNamespace},
	{"a claim that names its volume", (*companyStory).applySavedClaim},
	{"a restoring tool", (*companyStory).restoreBackup},
	{"temporary claims", (*companyStory).runBackups},
}

// In each of these stories a claim is deleted and created again while others use its class too. No delay ends.
func TestCompanyStories(t *testing.T) {
	// Consecutive seeds begin with different encounters, so the default ones have each. In story 17, a volume that is older
	// than its namespace competes with later ones.
	playSeeds(t, fmt.Sprintf("1-%d,17", len(encounters)), func(c *cluster.Cluster, seen *view, seed uint64) {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			s := &companyStory{rebindStory: newRebindStory(t, c, seen, seed, longDelay)}
			random := rand.New(rand.NewPCG(seed, 1))
			s.play(encounters[seed%uint64(len(encounters))], pick(random, encounters...), pick(random, encounters...))
		})
	})
}

// companyStory plays one such story. One goroutine uses it.
type companyStory struct {
	*rebindStory
	// latest is the PersistentVolume to which the claim has written last.
	latest string
}

func (s *companyStory) play(rounds ...encounter) {
	s.class.Annotation(wellknown.AnnTemporaryOwners, "Pod,"+backupKind)
	s.latest = s.install()
	for _, round := range rounds {
		s.t.Logf("%s; the data is in %s", round.name, s.latest)
		round.play(s)
	}
	s.t.Logf("an ordinary reinstall; the data is in %s", s.latest)
	s.reinstall()
	for name := range s.files {
		s.wantNotDeleted(s.pv(name))
	}
}

func (s *companyStory) claim(name string) *fixture.ClaimBuilder {
	return fixture.Claim(name).Class(s.className)
}

func (s *companyStory) removeClaim(w *sidecar.World, name string) {
	w.DeleteClaim(s.t, name)
	awaitClaimGone(s.t, w, name)
}

func (s *companyStory) reinstall() {
	s.removeClaim(&s.tenant, "data")
	s.comeBack(s.claim("data"))
}

// meetAvailableVolumes plays twice, because Kubernetes treats a volume differently once it has chosen it itself.
func (s *companyStory) meetAvailableVolumes() {
	for range 2 {
		spare := s.useEmptyVolume(s.World, s.claim(fmt.Sprint("spare-", len(s.files))))
		s.makeAvailable(spare, nil)
		s.removeClaim(&s.tenant, "data")
		if s.chance(2) {
			s.awaitPhase(s.latest, corev1.VolumeReleased)
		}
		// No process is killed here: only one that runs can warn of this binding.
		s.useOrBeWarned(s.tenant.Claim(s.t, s.claim("data")))
	}
	s.useEmptyVolume(s.World, s.claim(fmt.Sprint("stranger-", len(s.files))))
}

// meetStrangers lets claims of another namespace or name come while the data waits.
func (s *companyStory) meetStrangers() {
	s.removeClaim(&s.tenant, "data")
	s.Claim(s.t, s.claim("data").Volume(s.latest))
	s.useEmptyVolume(&s.tenant, s.claim("other"))
	if ref := s.pv(s.latest).Spec.ClaimRef; ref == nil || ref.Namespace != s.tenant.Namespace {
		s.t.Fatalf("OTHER TENANT: a claim of another namespace names %s, which now belongs to %v", s.latest, ref)
	}
	s.removeClaim(s.World, "data")
	s.useEmptyVolume(s.World, s.claim("data"))
	s.comeBack(s.claim("data"))
}

func (s *companyStory) undoOptOut() {
	s.removeClaim(&s.tenant, "data")
	s.useEmptyVolume(&s.tenant, s.claim("data").Annotation(wellknown.AnnRebind, "false"))
	s.undoByHand()
}

func (s *companyStory) undoNewNamespace() {
	s.removeClaim(&s.tenant, "data")
	s.awaitPhase(s.latest, corev1.VolumeReleased)
	s.replaceNamespace(s.latest)
	if !s.trusting {
		claim := s.tenant.Claim(s.t, s.claim("data"))
		s.wantEmptyVolume(&s.tenant, "data")
		s.wantWarningOf(claim, s.latest)
		s.removeClaim(&s.tenant, "data")
	}
	s.undoByHand()
}

// undoByHand reserves the data for the next claim. The claim after that must not fall back to the empty volume.
func (s *companyStory) undoByHand() {
	s.makeAvailable(s.latest, &corev1.ObjectReference{Namespace: s.tenant.Namespace, Name: "data"})
	s.comeBack(s.claim("data"))
	s.reinstall()
}

const restoreLabel = "velero.io/restore-name"

func (s *companyStory) applySavedClaim() {
	s.removeClaim(&s.tenant, "data")
	claim := s.claim("data").Volume(s.latest)
	if s.chance(2) { // With this annotation the claim is Lost.
		claim.Annotation(storagehelpers.AnnBindCompleted, "yes")
	}
	if s.chance(2) {
		claim.Label(restoreLabel, "nightly")
	}
	s.comeBack(claim)
}

// restoreBackup creates the claim like a tool that is going to write old files into it.
func (s *companyStory) restoreBackup() {
	s.removeClaim(&s.tenant, "data")
	claim := s.createDuringRestart(pick(s.dice,
		s.claim("data").Label(restoreLabel, "nightly"), s.claim("data").Annotation("trident.netapp.io/cloneFromPVC", "golden")))
	s.wantEmptyVolume(&s.tenant, "data")
	s.useOrBeWarned(claim)
}

// backupKind stands for the custom resource of a backup tool.
const backupKind = "ConfigMap"

// runBackups lets temporary claims come and go while the data waits.
func (s *companyStory) runBackups() {
	core := s.Client.CoreV1()
	owner := cluster.Create(s.t, core.ConfigMaps(s.tenant.Namespace).Create,
		&corev1.ConfigMap{GenerateName: "backup-"})
	claim := s.claim("scratch").Namespace(s.tenant.Namespace).Obj()
	claim.OwnerReferences = []metav1.OwnerReference{*metav1.NewControllerRef(owner, corev1.SchemeGroupVersion.WithKind(backupKind))}
	s.removeClaim(&s.tenant, "data")
	var handles []string
	for range 2 {
		cluster.Create(s.t, core.PersistentVolumeClaims(claim.Namespace).Create, claim)
		handle := s.wantEmptyVolume(&s.tenant, claim.Name).Spec.CSI.VolumeHandle
		s.check(s.Driver.WriteFile(handle, "copy", "data"))
		handles = append(handles, handle)
		s.removeClaim(&s.tenant, claim.Name)
	}
	await.Until(s.t, "LEAKED: the volumes of temporary claims are deleted", func() bool {
		return !slices.ContainsFunc(s.Driver.Volumes(), func(v memdriver.Volume) bool { return slices.Contains(handles, v.ID) })
	})
	s.comeBack(s.claim("data"))
}

// createDuringRestart creates the claim, at times while a process is down.
func (s *companyStory) createDuringRestart(b *fixture.ClaimBuilder) *corev1.PersistentVolumeClaim {
	if !s.chance(4) {
		return s.tenant.Claim(s.t, b)
	}
	victim := s.dice.IntN(len(s.sidecars))
	s.sidecars[victim].Kill()
	claim := s.tenant.Claim(s.t, b)
	s.sidecars[victim] = sidecar.Start(s.t, s.options[victim])
	return claim
}

// comeBack creates a claim that has no reason to get anything but the latest data. If it waits with a Warning that names
// that volume, its user follows the advice.
func (s *companyStory) comeBack(b *fixture.ClaimBuilder) {
	claim := s.createDuringRestart(b)
	exclude := sync.OnceFunc(s.excludeOthers)
	bind := sync.OnceFunc(func() {
		s.modifyPV(s.latest, func(pv *corev1.PersistentVolume) { pv.Spec.ClaimRef.UID = claim.UID })
	})
	unlabel := sync.OnceFunc(func() {
		claims := s.Client.CoreV1().PersistentVolumeClaims(claim.Namespace)
		s.check(cluster.Modify(s.t.Context(), claim.Name, claims.Get, claims.Update, func(live *corev1.PersistentVolumeClaim) {
			delete(live.Labels, restoreLabel)
		}))
	})
	told := func(text string) bool { return s.seen.warned(claim.UID, text) }
	// One piece of advice may lead to the next: the volume that is left can still need an administrator.
	await.Until(s.t, "NOT SERVED: the claim is bound, or is told how to get "+s.latest, func() bool {
		switch {
		case s.seen.boundPV(claim) != nil:
			return true
		case told("kubectl patch pv "+s.latest) && told(string(claim.UID)+"'"): // The command that binds has the UID.
			bind()
		case told(s.latest) && told("kubectl annotate --overwrite pv "):
			exclude()
		case told(restoreLabel + "-"):
			unlabel()
		}
		return false
	})
	if pv := s.write(); pv != s.latest {
		s.t.Fatalf("WRONG VOLUME: the claim has %s, and the latest data is in %s", pv, s.latest)
	}
}

// excludeOthers chooses the latest data among the volumes of the claim's name.
func (s *companyStory) excludeOthers() {
	for _, pv := range s.seen.pvsOf(s.Driver.Name()) {
		ref := pv.Spec.ClaimRef
		if isNamesake := ref != nil && ref.Namespace == s.tenant.Namespace && ref.Name == "data"; isNamesake && pv.Name != s.latest {
			s.modifyPV(pv.Name, func(pv *corev1.PersistentVolume) { pv.Annotations[wellknown.AnnRebind] = "false" })
		}
	}
}

// useOrBeWarned writes to whichever volume the claim gets. If that lacks the data, a Warning must say where it is.
func (s *companyStory) useOrBeWarned(claim *corev1.PersistentVolumeClaim) {
	earlier := s.latest
	s.latest = s.write()
	if s.latest != earlier {
		s.wantWarningOf(claim, earlier)
	}
}

// useEmptyVolume creates a claim that must get nobody's data, deletes it again, and returns its PersistentVolume.
func (s *companyStory) useEmptyVolume(w *sidecar.World, b *fixture.ClaimBuilder) string {
	name := w.Claim(s.t, b).Name
	pv := s.wantEmptyVolume(w, name)
	s.removeClaim(w, name)
	return pv.Name
}

func (s *companyStory) wantEmptyVolume(w *sidecar.World, claim string) *corev1.PersistentVolume {
	_, pv := w.Bound(s.t, claim)
	files, err := s.Driver.Files(pv.Spec.CSI.VolumeHandle)
	s.check(err)
	if len(files) > 0 {
		s.t.Fatalf("SHARED: claim %s/%s must get an empty volume, and has %s with %v", w.Namespace, claim, pv.Name, files)
	}
	return pv
}

// makeAvailable offers a released volume to the claim with that name or, for nil, to any.
func (s *companyStory) makeAvailable(name string, claim *corev1.ObjectReference) {
	s.awaitPhase(name, corev1.VolumeReleased)
	s.modifyPV(name, func(pv *corev1.PersistentVolume) { pv.Spec.ClaimRef = claim })
	s.awaitPhase(name, corev1.VolumeAvailable)
}

func (s *companyStory) awaitPhase(name string, phase corev1.PersistentVolumePhase) {
	await.Until(s.t, name+" is "+string(phase), func() bool { return s.pv(name).Status.Phase == phase })
}

func (s *companyStory) pv(name string) *corev1.PersistentVolume {
	pv, err := s.Client.CoreV1().PersistentVolumes().Get(s.t.Context(), name, metav1.GetOptions{})
	if err != nil {
		s.t.Fatalf("DATA LOST: before the end of its delay: %v", err)
	}
	return pv
}

func (s *companyStory) modifyPV(name string, change func(*corev1.PersistentVolume)) {
	pvs := s.Client.CoreV1().PersistentVolumes()
	s.check(cluster.Modify(s.t.Context(), name, pvs.Get, pvs.Update, change))
}

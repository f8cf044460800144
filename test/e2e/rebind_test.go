package e2e

import (
	"context"
	"slices"
	"strconv"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/commands/check"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// rebindingClass returns a class with that value of the annotation rebind, and a delete delay of a day.
func rebindingClass(value string) *fixture.ClassBuilder {
	return fixture.Class("c").Annotation(wellknown.AnnRebind, value).Annotation(wellknown.AnnDeleteDelay, "24h")
}

// withEarlierVolume starts a sidecar, and returns the class and the released volume of the deleted claim "data".
func withEarlierVolume(t *testing.T, b *fixture.ClassBuilder) (s *environment, class string, data userData) {
	t.Helper()
	s = withDriver(t, memdriver.Config{Dir: t.TempDir(), Capabilities: memdriver.AllCapabilities()})
	class = s.Class(t, b)
	s.startInPod()
	data = s.createAndFill("data", class)
	s.release(data.pv)
	return s, class, data
}

// wantRebound waits until the claim "data" is bound, and fails the test unless it has the data.
func (s *environment) wantRebound(data userData) {
	s.t.Helper()
	if _, pv := s.Bound(s.t, "data"); pv.Name != data.pv.Name {
		s.t.Fatalf("the claim has %s, want the earlier %s", pv.Name, data.pv.Name)
	}
	s.wantIntact(data)
	if calls := s.deletesOf(data.pv); len(calls) > 0 {
		s.t.Fatalf("the claim is bound to a volume for which the driver got %v", calls)
	}
}

// wantNewVolume waits until the claim "data" is bound, and fails the test unless that volume was made for it.
func (s *environment) wantNewVolume() *corev1.PersistentVolume {
	s.t.Helper()
	claim, pv := s.Bound(s.t, "data")
	if pv.Name != volumeNameOf(claim) {
		s.t.Fatalf("the claim has the earlier volume %s", pv.Name)
	}
	return pv
}

func (s *environment) setRebindOfClaim(value string) {
	s.t.Helper()
	claims := s.Client.CoreV1().PersistentVolumeClaims(s.Namespace)
	if err := cluster.Modify(s.t.Context(), "data", claims.Get, claims.Update, func(live *corev1.PersistentVolumeClaim) {
		metav1.SetMetaDataAnnotation(&live.ObjectMeta, wellknown.AnnRebind, value)
	}); err != nil {
		s.t.Fatal(err)
	}
}

func (s *environment) setRebindOfClass(class, value string) {
	s.t.Helper()
	classes := s.Client.StorageV1().StorageClasses()
	if err := cluster.Modify(s.t.Context(), class, classes.Get, classes.Update, func(live *storagev1.StorageClass) {
		metav1.SetMetaDataAnnotation(&live.ObjectMeta, wellknown.AnnRebind, value)
	}); err != nil {
		s.t.Fatal(err)
	}
}

func TestClaimCreatedAgainAtOnceGetsItsVolume(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "it deletes and creates each claim twelve times")
	for name, b := range map[string]*fixture.ClassBuilder{
		"delay":  rebindingClass("true"),
		"Retain": fixture.Class("c").Annotation(wellknown.AnnRebind, "always").Policy(corev1.PersistentVolumeReclaimRetain),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := withFiles(t, memdriver.Habits{})
			class := s.Class(t, b)
			s.startInPod()
			data := s.createAndFill("data", class)
			for round := range 12 {
				s.removeClaims("data")
				s.Claim(t, fixture.Claim("data").Class(class))
				s.wantRebound(data)
				s.awaitSample(`controller_persistentvolumeclaim_rebind_total{result="rebound"} ` + strconv.Itoa(round+1))
			}
			if calls := s.Driver.Calls("CreateVolume"); len(calls) != 1 {
				t.Errorf("calls: %v", calls)
			}
			wantOutput(t, s.Event(t, "data", "VolumeRebound"), data.pv.Name)
		})
	}
}

// The test imitates a kube-controller-manager that is late: it releases no volume whose claim exists, so the
// PersistentVolume is shown to the sidecar as Bound.
func TestRebindWaitsForTheRelease(t *testing.T) {
	t.Parallel()
	s := withFiles(t, memdriver.Habits{})
	class := s.Class(t, rebindingClass("true"))
	s.startInPod()
	data := s.createAndFill("data", class)
	s.killIdle()
	s.release(data.pv)
	endLag := s.startSeeingBound(data.pv.Name)
	claim := s.Claim(t, fixture.Claim("data").Class(class))
	await.Eventually(t, "the claim waits or is bound", func(ctx context.Context) (bool, error) {
		live, err := s.Client.CoreV1().PersistentVolumeClaims(s.Namespace).Get(ctx, "data", metav1.GetOptions{})
		isWait := func(e corev1.Event) bool {
			return e.Reason == "WaitForEarlierVolume" && e.InvolvedObject.UID == claim.UID
		}
		if err == nil && live.Spec.VolumeName != "" {
			t.Fatalf("the claim got %s before the earlier volume was released", live.Spec.VolumeName)
		}
		return slices.ContainsFunc(eventObjects(t, s.World, s.Namespace, "data"), isWait), err
	})
	endLag()
	s.changePV(data.pv.Name, func(pv *corev1.PersistentVolume) { pv.Annotations["changed"] = "as by a release" })
	s.wantRebound(data)
}

func TestClaimsThatGetANewVolume(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		rebind string
		create func(s *environment, claim *fixture.ClaimBuilder, data userData)
	}{
		"the class says false": {"false", func(s *environment, claim *fixture.ClaimBuilder, _ userData) { s.Claim(s.t, claim) }},
		"a clone": {"true", func(s *environment, claim *fixture.ClaimBuilder, data userData) {
			s.createAndFill("source", data.pv.Spec.StorageClassName)
			s.Claim(s.t, claim.FromClaim("source"))
		}},
		"a selector": {"true", func(s *environment, claim *fixture.ClaimBuilder, _ userData) {
			object := claim.Namespace(s.Namespace).Obj()
			object.Spec.Selector = &metav1.LabelSelector{MatchLabels: map[string]string{"tier": "gold"}}
			cluster.Create(s.t, s.Client.CoreV1().PersistentVolumeClaims(s.Namespace).Create, object)
			s.waitForFailure("data", "elector") // As with any class, no volume is made for it.
			s.removeClaims("data")
			s.Claim(s.t, fixture.Claim("data").Class(*object.Spec.StorageClassName).Annotation(wellknown.AnnRebind, "false"))
		}},
		"an ephemeral claim": {"true", func(s *environment, claim *fixture.ClaimBuilder, _ userData) {
			pod := s.podOfData("owner", map[string]string{"no": "node"})
			object := claim.Namespace(s.Namespace).Obj()
			object.OwnerReferences = []metav1.OwnerReference{*metav1.NewControllerRef(pod, corev1.SchemeGroupVersion.WithKind("Pod"))}
			cluster.Create(s.t, s.Client.CoreV1().PersistentVolumeClaims(s.Namespace).Create, object)
		}},
		"the volume says false": {"true", func(s *environment, claim *fixture.ClaimBuilder, data userData) {
			s.changePV(data.pv.Name, func(pv *corev1.PersistentVolume) { pv.Annotations[wellknown.AnnRebind] = "false" })
			s.Claim(s.t, claim)
		}},
		"another class": {"true", func(s *environment, claim *fixture.ClaimBuilder, _ userData) {
			s.Claim(s.t, claim.Class(s.Class(s.t, fixture.Class("other").Annotation(wellknown.AnnRebind, "always"))))
		}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, class, data := withEarlierVolume(t, rebindingClass(tc.rebind))
			tc.create(s, fixture.Claim("data").Class(class), data)
			s.wantNewVolume()
			s.wantIntact(data)
		})
	}
}

func TestUnknownValueOfRebindMakesClaimsWait(t *testing.T) {
	t.Parallel()
	s := withFiles(t, memdriver.Habits{})
	class := s.Class(t, rebindingClass("yes"))
	s.startInPod()
	s.Claim(t, fixture.Claim("data").Class(class))
	s.waitForFailure("data", class, `"yes"`, `"always"`)
	s.wantVolumeCount(0)
	s.setRebindOfClass(class, "true")
	s.wantNewVolume()
}

func TestClaimThatDoesNotFitWaitsUntilItAsksForANewVolume(t *testing.T) {
	t.Parallel()
	s, class, data := withEarlierVolume(t, rebindingClass("true"))
	for difference, claim := range map[string]*fixture.ClaimBuilder{
		"requests 2Gi":  fixture.Claim("data").Size("2Gi"),
		"ReadWriteMany": fixture.Claim("data").Modes(corev1.ReadWriteMany),
		"Block":         fixture.Claim("data").Block(),
	} {
		s.Claim(t, claim.Class(class))
		s.waitForFailure("data", data.pv.Name, difference, "rebind=false")
		s.removeClaims("data")
	}
	s.Claim(t, fixture.Claim("data").Class(class).Size("3Gi"))
	s.waitForFailure("data", "requests 3Gi")
	s.wantVolumeCount(1)
	s.setRebindOfClaim("false")
	second := userData{pv: s.wantNewVolume()}
	s.awaitSample(`controller_persistentvolumeclaim_rebind_total{result="passed_over"} 1`)

	// The first volume has the annotation by now, so the next claim finds only one.
	s.release(second.pv)
	s.Claim(t, fixture.Claim("data").Class(class))
	if _, pv := s.Bound(t, "data"); pv.Name != second.pv.Name {
		t.Errorf("the claim has %s, want %s", pv.Name, second.pv.Name)
	}
	s.wantIntact(data)
}

func TestClaimWithSeveralEarlierVolumesWaitsForAChoice(t *testing.T) {
	t.Parallel()
	s, class, first := withEarlierVolume(t, rebindingClass("false"))
	second := s.createAndFill("data", class)
	s.release(second.pv)
	s.killIdle()
	s.setRebindOfClass(class, "true")
	s.Claim(t, fixture.Claim("data").Class(class))
	s.startInPod()
	s.waitForFailure("data", first.pv.Name, second.pv.Name, "kubectl annotate")

	if e := s.explain(s.Options(), "--driver="+s.Driver.Name(), "-n", s.Namespace, "data"); e.Answer != "refuse" || !strings.Contains(e.Cause, "choose") {
		t.Errorf("explain says %s", e.text)
	}
	_, status, _ := runCommand(t, sidecar.Options{Kubeconfig: s.explainKubeconfig}, "status", "--driver="+s.Driver.Name(), "-o", "json")
	wantOutput(t, status, "NotRebound")
	wantOutput(t, status, s.Namespace+"/data")

	s.killIdle()
	s.changePV(second.pv.Name, func(pv *corev1.PersistentVolume) { pv.Annotations[wellknown.AnnRebind] = "false" })
	if e := s.explain(s.Options(), "--driver="+s.Driver.Name(), "-n", s.Namespace, "data"); e.Answer != "rebind" || !strings.Contains(e.text, "It gets PersistentVolume "+first.pv.Name) {
		t.Errorf("explain says %s", e.text)
	}
	s.startInPod()
	s.wantRebound(first)
}

func TestVolumeWhoseDeletionHasBegunIsPassedOver(t *testing.T) {
	t.Parallel()
	s, class, data := withEarlierVolume(t, rebindingClass("true"))
	wantOutput(t, s.explain(s.Options(), "--driver="+s.Driver.Name(), "pv/"+data.pv.Name).text, "Its class rebinds")
	s.Driver.Add(memdriver.Hang("DeleteVolume", 0))
	s.setDeleteDelay(class, "0")
	must[[]memdriver.Call](t)(s.Driver.WaitStarted(t.Context(), "DeleteVolume", 1))
	s.sidecar.Kill()
	s.setDeleteDelay(class, "24h")
	wantOutput(t, s.explain(s.Options(), "--driver="+s.Driver.Name(), "pv/"+data.pv.Name).text, "its data may be gone")
	s.Claim(t, fixture.Claim("data").Class(class))
	s.startInPod()
	s.wantNewVolume()
	wantOutput(t, s.Event(t, "data", "VolumeNotRebound"), data.pv.Name)
}

func TestVolumeIsNotGivenToANamespaceThatWasCreatedAgain(t *testing.T) {
	t.Parallel()
	s := withFiles(t, memdriver.Habits{})
	class := s.Class(t, rebindingClass("true"))
	s.startInPod()
	// The volume is one of an earlier tenant if the namespace comes in a later second.
	tenant := *s.World
	tenant.Namespace += "-tenant"
	earlier := fixture.Claim("data").Namespace(tenant.Namespace).UID("of-an-earlier-tenant").Obj()
	pv := cluster.Create(t, s.Client.CoreV1().PersistentVolumes().Create,
		fixture.PV("earlier-"+s.Namespace).ProvisionedBy(s.Driver.Name()).Class(class).BoundTo(earlier).Obj())
	awaitSecondAfter(t, s.awaitPV(pv.Name, "is released", isReleased).Status.LastPhaseTransitionTime.Time)
	cluster.Create(t, s.Client.CoreV1().Namespaces().Create, &corev1.Namespace{Name: tenant.Namespace})
	t.Cleanup(func() { s.Cluster.Vacate(context.WithoutCancel(t.Context()), tenant.Namespace) })
	in := &environment{World: &tenant, t: t}

	in.Claim(t, fixture.Claim("data").Class(class))
	own := in.wantNewVolume()
	wantOutput(t, in.Event(t, "data", "VolumeNotRebound"), "older than the namespace")

	s.killIdle()
	in.release(own)
	s.deletePV(own.Name)
	s.setRebindOfClass(class, "always")
	in.Claim(t, fixture.Claim("data").Class(class))
	s.startInPod()
	if _, got := in.Bound(t, "data"); got.Name != pv.Name {
		t.Errorf("with always, the claim has %s, want %s", got.Name, pv.Name)
	}
}

func TestRebindWithoutARight(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct{ rebind, verb, resource string }{{"true", "get", "namespaces"}, {"always", "patch", "persistentvolumes"}} {
		t.Run(tc.resource, func(t *testing.T) {
			t.Parallel()
			left, _ := shippedRights(t, baseRights).without(missingRight{resource: tc.resource, verbs: tc.verb}.matches)
			s := withFiles(t, memdriver.Habits{})
			class := s.Class(t, rebindingClass(tc.rebind))
			o := s.Options()
			o.Kubeconfig = createLimitedAccount(t, s.World, left)
			s.sidecar = sidecar.Start(t, o)
			data := s.createAndFill("data", class)
			s.release(data.pv)
			s.Claim(t, fixture.Claim("data").Class(class))
			s.waitForFailure("data", data.pv.Name, tc.verb+" "+tc.resource, "rebind=false")
			_, report := runCheck(t, o, "--csi-address="+o.Socket)
			wantCheck(t, report, check.Failed, "Rights", "recreated PVCs of StorageClass "+class+" stay Pending")

			s.setRebindOfClaim("false")
			own := s.wantNewVolume()
			s.setDeleteDelay(class, "0") // A mark that is forbidden prevents no deletion.
			s.awaitOnlyPVs(userData{pv: own})
		})
	}
}

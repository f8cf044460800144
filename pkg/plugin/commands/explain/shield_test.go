package explain

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/commands/status"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

const (
	thePV = "pv/pv-data"
	// erasingPatch is a part of the command that erases a volume, and of no other that removes a shield.
	erasingPatch = "/spec/claimRef/uid"
)

func rolledBack(s *scene) {
	s.fixedCluster["leases"][0].(*coordinationv1.Lease).Spec.HolderIdentity = new("controller-0")
}

// besideARival moves the leader Lease to a namespace in which the sidecar doesn't keep it.
func besideARival(s *scene) {
	s.fixedCluster["leases"][0].SetNamespace("other")
	sidecar := &s.fixedCluster["pods"][0].(*corev1.Pod).Spec
	sidecar.Containers = append(sidecar.Containers, corev1.Container{Name: "driver", Args: []string{"--drivername=" + driverName}})
}

func withShield(s *scene) {
	s.pv.Annotations[wellknown.AnnProvisionedBy] = wellknown.ShieldPrefix + driverName
}
func withRetain(s *scene) {
	s.pv.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimRetain
}

// releasedWith releases the volume two hours ago, with that delete delay.
func releasedWith(delay string) func(*scene) {
	return func(s *scene) {
		unused(s)
		s.fixedCluster["persistentvolumeclaims"] = nil
		s.pv.Annotations[wellknown.AnnDeleteDelay] = delay
		s.pv.Finalizers = []string{wellknown.FinalizerPV}
		s.pv.Status = corev1.PersistentVolumeStatus{Phase: corev1.VolumeReleased, LastPhaseTransitionTime: new(hoursAgo(2))}
	}
}

func placeIn(pv *corev1.PersistentVolume, subDir string) {
	pv.Spec.CSI.VolumeHandle = "nas#export#" + subDir + "#" + pv.Name
	pv.Spec.CSI.VolumeAttributes = map[string]string{"server": "nas", "share": "export", "subDir": subDir}
}

func inDirectory(subDir string) func(*scene) { return func(s *scene) { placeIn(s.pv, subDir) } }

// withSecondPV adds a changed copy of the PersistentVolume.
func withSecondPV(change func(*corev1.PersistentVolume)) func(*scene) {
	return func(s *scene) {
		second := s.pv.DeepCopy()
		second.Name, second.UID, second.Spec.ClaimRef.Name = "a-second", "second", "second"
		change(second)
		put(s, "persistentvolumes", second)
	}
}

func TestVolumeThatItsShieldHolds(t *testing.T) {
	t.Parallel()
	const never = "external-provisioner never deletes .* csi-provisioner may delete the volume "
	held := func(delay string, more ...func(*scene)) steps {
		return append(steps{rolledBack, releasedWith(delay), withShield}, more...)
	}
	expectAnswers(t, map[string]trouble{
		"in its delay": {
			steps: held("24h"), args: thePV, status: StatusWaiting,
			explains: never + "once that delay has ended, at 2.*undelete pv/pv-data", shows: "1 waiting Shielded.*" + never,
		},
		"with an invalid delay": {steps: held("7"), args: thePV, status: StatusWaiting, explains: never + "once", shows: "1 waiting Shielded"},
		"after its delay": {
			steps: held("1h"), args: thePV, status: StatusBlocked, stuck: true,
			explains: never + "at once", shows: "1 stuck Shielded.*explain pv/pv-data",
		},
		"deleted": {
			steps: held("24h", pvDeleted), args: thePV, status: StatusBlocked, stuck: true,
			explains: "stays Terminating.*undelete pv/pv-data", shows: "stays Terminating",
		},
		"requested from another namespace": {
			steps: held("24h", func(s *scene) {
				put(s, "persistentvolumeclaims", shopClaim("moved").Namespace("other").Volume("pv-data").Obj())
			}),
			args: thePV, explains: "bind the two before then: kubectl patch .* If nobody needs the data", stuck: true,
		},
		"without a shield": {
			steps: steps{rolledBack, releasedWith("24h")}, args: thePV, stuck: true, shows: "InProgress", neverSays: "shield",
		},
		"under csi-provisioner": {
			steps: steps{releasedWith("24h"), withShield}, args: thePV, status: StatusWaiting, shows: "DeleteDelay", neverSays: "shield|kubectl patch",
		},
	})
}

func TestOnlyAVolumeThatCSIProvisionerWouldDeleteCanBeErased(t *testing.T) {
	t.Parallel()
	leadingIn := func(policy corev1.PersistentVolumeReclaimPolicy) func(*scene) {
		return func(s *scene) {
			put(s, "persistentvolumes", fixture.PV("by-hand").NFS("nas", "/export/k8s/a").Phase(corev1.VolumeBound).Policy(policy).Obj())
		}
	}
	inner := withSecondPV(func(pv *corev1.PersistentVolume) { placeIn(pv, "k8s/a") })
	for name, tc := range map[string]struct {
		steps steps
		cause string // It is empty if the volume can be erased.
	}{
		"an ordinary volume":  {},
		"a deleted PV":        {steps: steps{pvDeleted}},
		"its own directory":   {steps: steps{inDirectory("k8s")}},
		"a whole export":      {steps{inDirectory("/")}, "is a whole export"},
		"an inner volume":     {steps{inDirectory("k8s"), inner}, "contains the volume of PersistentVolume a-second"},
		"a retained PV in it": {steps{inDirectory("k8s"), leadingIn(corev1.PersistentVolumeReclaimRetain)}, "PersistentVolume by-hand"},
		"another PV in it":    {steps{inDirectory("k8s"), leadingIn(corev1.PersistentVolumeReclaimDelete)}, "PersistentVolume by-hand"},
		"a shielded twin":     {steps{withSecondPV(func(*corev1.PersistentVolume) {})}, "also the volume of PersistentVolume a-second"},
		"a shielded PV with its directory": {
			steps{inDirectory("k8s"), withSecondPV(func(pv *corev1.PersistentVolume) { placeIn(pv, "k8s") })}, "also used by PersistentVolume a-second",
		},
		"an attachment": {steps{func(s *scene) { s.attach("node-a") }}, "still attached"},
		"a PVC that requests it": {
			steps{func(s *scene) { put(s, "persistentvolumeclaims", shopClaim("copy").Volume("pv-data").Obj()) }}, "PVC shop/copy requests",
		},
	} {
		for _, delay := range []string{"24h", "1h", "invalid"} {
			t.Run(name+"/"+delay, func(t *testing.T) {
				t.Parallel()
				s := sceneAfter(append(steps{rolledBack, releasedWith(delay), withShield}, tc.steps...)...)
				explained := s.run(t, NewCommand, thePV)
				if tc.cause == "" {
					explained.expect(t, "erase it immediately: kubectl patch pv pv-data .*"+erasingPatch)
				} else {
					explained.expect(t, "No command erases .*"+tc.cause+".* To remove only .*Policy: Retain")
					wantNoRemovalOfAShield(t, explained)
				}
				if strings.Contains(explained.json, `"undo"`) || strings.Contains(explained.json, `"call"`) {
					t.Errorf("the JSON has undo or call: %s", explained.json)
				}
				wantNoRemovalOfAShield(t, s.run(t, NewCommand, "-A"))
				wantNoRemovalOfAShield(t, s.run(t, status.NewCommand, ""))
			})
		}
	}
}

func TestNoErasingCommandWhileTheOperationsAreUnknown(t *testing.T) {
	t.Parallel()
	s := sceneAfter(rolledBack, releasedWith("1h"), withShield)
	s.intercept = func(w http.ResponseWriter, r *http.Request) bool {
		asksForRecords := strings.Contains(r.URL.Query().Get("labelSelector"), wellknown.LabelOperationsOf)
		if asksForRecords {
			w.WriteHeader(http.StatusForbidden)
		}
		return asksForRecords
	}
	explained := s.run(t, NewCommand, thePV)
	explained.expect(t, "No command erases the volume, because an unfinished operation")
	wantNoRemovalOfAShield(t, explained)
}

func TestNoAdviceToRetainAVolumeThatItsDriverWouldCollect(t *testing.T) {
	t.Parallel()
	expl := &VolumeExplanation{PV: fixture.PV("pv").Driver("io.openebs.csi-mayastor").Terminating().Obj()}
	expl.noteWhyNothingErases("it is attached")
	if notes := fmt.Sprint(expl.Explanation); !strings.Contains(notes, "Copy the files") || strings.Contains(notes, "kubectl patch") {
		t.Errorf("the notes are %s", notes)
	}
}

func wantNoRemovalOfAShield(t *testing.T, r reply) {
	t.Helper()
	if strings.Contains(r.json, "~1provisioned-by") {
		t.Errorf("a command removes the shield: %s", r.json)
	}
}

func TestStaleShield(t *testing.T) {
	t.Parallel()
	const (
		warning    = "Warning: PersistentVolume pv-data still has the shield.* kubectl patch pv pv-data .*"
		whileBound = warning + "/status/phase, value: 'Bound'"
		retained   = warning + "ReclaimPolicy, value: 'Retain'"
	)
	expectAnswers(t, map[string]trouble{
		"Bound":             {steps: steps{withShield}, args: thePV, explains: whileBound, shows: whileBound},
		"its PVC":           {steps: steps{withShield}, explains: whileBound, neverSays: "left behind"},
		"after a rollback":  {steps: steps{withShield, rolledBack}, explains: whileBound + ".*its volume is left behind", shows: whileBound},
		"Retain":            {steps: steps{releasedWith("24h"), withShield, withRetain}, args: thePV, explains: retained, shows: retained},
		"Retain, later":     {steps: steps{releasedWith("24h"), withShield, withRetain, rolledBack}, args: thePV, explains: retained, shows: retained},
		"a Terminating PVC": {steps: steps{withShield, rolledBack, func(s *scene) { s.claim.DeletionTimestamp = new(hoursAgo(1)) }}, explains: "left behind", shows: "first use the command undelete", neverSays: "erased immediately", stuck: true},
	})
}

func TestStatusHasACommandForEachStaleShield(t *testing.T) {
	t.Parallel()
	const count = 120
	s := newScene()
	for i := range count {
		_, s.pv = s.addBound(fmt.Sprint("claim-", i))
		withShield(s)
	}
	for args, want := range map[string]int{"": count, "--driver=" + driverName: count, "--driver=other": 0, "-n other": 0} {
		if got := strings.Count(s.run(t, status.NewCommand, args).page, "\n  kubectl patch pv "); got != want {
			t.Errorf("status %s prints %d commands, want %d", args, got, want)
		}
	}
}

func TestOnlyAShieldProtectsFromARival(t *testing.T) {
	t.Parallel()
	const mayErase = "another sidecar may serve the driver and erase its files"
	export := steps{besideARival, releasedWith("24h"), inDirectory("/")}
	expectAnswers(t, map[string]trouble{
		"no shield": {steps: export, args: thePV, explains: mayErase + ".*might not be enforced", shows: mayErase, neverSays: "will keep"},
		"a shield":  {steps: slices.Concat(export, steps{withShield}), args: thePV, explains: "will keep", shows: "will keep", neverSays: mayErase + "|Note that"},
		"Bound":     {steps: steps{besideARival, inDirectory("/")}, explains: mayErase, neverSays: "will keep"},
	})
}

func TestExternalProvisionerSkipsTheChecksAboutSharing(t *testing.T) {
	t.Parallel()
	retainedTwin := withSecondPV(func(pv *corev1.PersistentVolume) {
		pv.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimRetain
	})
	explained := sceneAfter(rolledBack, releasedWith("24h"), inDirectory("/"), retainedTwin).run(t, NewCommand, thePV)
	for _, want := range []string{`"answer":"delete"`, `its directory is not a whole export","result":"notReached"`, `any node","result":"passed"`} {
		if !strings.Contains(explained.json, want) {
			t.Errorf("want %s in %s", want, explained.json)
		}
	}
}

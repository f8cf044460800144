package deleted

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/util/fakeapi"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/golden"
)

const (
	listOfPVs     = "list persistentvolumes"
	listOfClaims  = "list persistentvolumeclaims in team"
	listOfClasses = "list storageclasses"
	patchOfV      = "patch persistentvolumes v"
)

func remove(s *simulation, o fakeapi.Object) {
	s.check(s.server.Tracker().Delete(fakeapi.ResourceOf(o), o.GetNamespace(), o.GetName()))
}

// delayBecomes changes the delete delay of the class just before the first write to the volume.
func delayBecomes(value string) interference {
	return preceding(patchOfV, 1, func(s *simulation) {
		edit(s, s.world.class, func(class *storagev1.StorageClass) { class.Annotations[wellknown.AnnDeleteDelay] = value })()
	})
}

// The lists are sent at the same time. Here the cluster changes after the PVCs have been listed, and
// before the PVs are.
func TestPVsThatAreNewerThanThePVCs(t *testing.T) {
	t.Parallel()
	unused := all(ourLeader, reservedFor("data"))
	bound := preceding(listOfPVs, 1, func(s *simulation) {
		add(s, fixture.Claim("data").Namespace("team").Class("c").UID("new").Obj())
		s.bind(s.claim("data"))
	})
	claimRemoved := preceding(listOfPVs, 1, func(s *simulation) {
		remove(s, s.claim("data"))
		s.moveVolume(s.pv("v"))()
	})

	for name, tc := range map[string]struct {
		world          change
		interferences  []interference
		listed, result string
	}{
		"a volume was bound": {
			unused, []interference{bound},
			"", "exit 1 refused | refused: the volume is bound to PVC team/data[^|]*",
		},
		"a volume was bound, and the PVCs cannot be read again": {
			unused, []interference{bound, failing(listOfClaims, 2, errUnavailable)},
			"error: list persistentvolumeclaims: [^|]*", "error: list persistentvolumeclaims: [^|]*",
		},
		"a volume was released": {
			all(ourLeader, boundTo("data")), []interference{claimRemoved},
			"v is Released, erased in 24h, rebinds no", "exit 0 reserved | the volume is protected now, .*",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			serve(t, tc.world, tc.interferences...).checkRun("deleted -n team", tc.listed)
			serve(t, tc.world, tc.interferences...).checkRun("undelete data -n team", tc.result)
		})
	}
}

// Each case changes what the plan has rested on just before the first write arrives.
func TestChangeBetweenTheReadAndTheWrite(t *testing.T) {
	t.Parallel()
	const (
		protected = "exit 0 reserved.* | the volume is protected now, .*"
		mayBeGone = "exit 1 reserved.* | reserved, but the data may be gone: "
		detached  = mayBeGone + "it may have been detached before it got the reclaim policy Retain .*"
	)
	beforeWrite := func(happen func(*simulation)) interference { return preceding(patchOfV, 1, happen) }
	slowWrite := func(_ *served, request string, _ int) error {
		if request == patchOfV {
			time.Sleep(20 * time.Second)
		}
		return nil
	}
	conflict := apierrors.NewConflict(corev1.Resource("persistentvolumes"), "v", errors.New("it has changed"))
	onlyAttached := all(noDelay, attached)
	detach := func(s *simulation) { remove(s, s.world.attachments["v"][0]) }

	for name, tc := range map[string]struct {
		world        change
		interference interference
		want         string
	}{
		"the delay is shortened": {all(), delayBecomes("1m"), mayBeGone + "its delete delay ended .*"},
		"the delay is extended":  {all(), delayBecomes("48h"), protected},
		"the class cannot be read again": {
			all(), failing(listOfClasses, 2, errUnavailable), mayBeGone + "its delete delay cannot be confirmed: .*",
		},
		"Retain needs no class": {retained, failing(listOfClasses, 2, errUnavailable), protected},
		"the write is too late": {
			phase(corev1.VolumeReleased, 24*time.Hour-10*time.Second), slowWrite, mayBeGone + "its delete delay ended .*",
		},
		"the write is just in time": {phase(corev1.VolumeReleased, 24*time.Hour-30*time.Second), slowWrite, protected},
		"the deletion begins": {
			all(),
			beforeWrite(func(s *simulation) {
				edit(s, s.pv("v"), func(pv *corev1.PersistentVolume) { pv.Annotations[wellknown.AnnDeletionBegun] = "gone" })()
			}),
			"exit 1 refused | refused: its deletion has begun [^|]*",
		},
		"the PV gets a label": {
			all(),
			beforeWrite(func(s *simulation) {
				edit(s, s.pv("v"), func(pv *corev1.PersistentVolume) { pv.Labels = map[string]string{"tier": "gold"} })()
			}),
			protected,
		},
		"the PV keeps changing": {all(), failing(patchOfV, 1, conflict), "exit 1 failed | failed: .*it has changed.*"},
		"the PV is removed": {
			all(), beforeWrite(func(s *simulation) { remove(s, s.pv("v")) }),
			"exit 1 failed | failed: the PersistentVolume has just been deleted.*",
		},
		"the write fails": {all(), failing(patchOfV, 1, errUnavailable), "exit 1 failed | failed: .*may still be deleted.*"},

		"the volume stays attached": {onlyAttached, beforeWrite(func(*simulation) {}), protected},
		"the volume is detached":    {onlyAttached, beforeWrite(detach), detached},
		"the volume is attached anew": {
			onlyAttached,
			beforeWrite(func(s *simulation) {
				detach(s)
				add(s, fixture.Attachment("of-v", driverName, "v", "node"))
			}),
			detached,
		},
		"a rival may not wait for the detach": {
			all(onlyAttached, leaderLease("kube-system/old")), beforeWrite(func(*simulation) {}), mayBeGone + rivalDoubt + " .*",
		},

		"another volume is reserved too": {
			second,
			beforeWrite(func(s *simulation) {
				edit(s, s.pv("w"), func(pv *corev1.PersistentVolume) { pv.Spec.ClaimRef.UID = "" })()
			}),
			"exit 1 reserved | reserved, but PersistentVolume w is reserved for PVC team/data.*",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			serve(t, all(ourLeader, tc.world), tc.interference).checkRun("undelete pv/v", tc.want)
		})
	}
}

func TestDoubtThatCannotBeRecordedIsAdmitted(t *testing.T) {
	t.Parallel()
	s := serve(t, ourLeader, delayBecomes("1m"), failing(patchOfV, 2, errUnavailable))
	s.checkRun("undelete pv/v", "exit 1 reserved | .*, which another run of this command might not notice .*")
}

// The advice must not contradict a doubt that has come up only after the write.
func TestUnconfirmedDelayChangesTheAdvice(t *testing.T) {
	t.Parallel()
	recreated := all(ourLeader, second, boundTo("data"), pod("db", "data"))
	s := serve(t, recreated, failing(listOfClasses, 2, errUnavailable))
	s.run("undelete data -n team")

	const want = "cannot be replaced automatically: the old data may be gone"
	if output := oneLine(onScreen(s.answer, false)); !strings.Contains(output, want) {
		t.Errorf("the output lacks the words %q: %s", want, output)
	}
}

// A redeployment would give an empty volume to the PVC whose name was mistyped.
func TestWrongNameChangesTheAdvice(t *testing.T) {
	t.Parallel()
	for command, want := range map[string]bool{"undelete pv/v": true, "undelete pv/v pv/typo": false} {
		s := serve(t, ourLeader)
		s.run(command)
		if output := onScreen(s.answer, false); strings.Contains(output, "Redeploy") != want {
			t.Errorf("%s should advise a redeployment: %t, but prints:\n%s", command, want, output)
		}
	}
}

func TestPVCThatCannotBeCreatedIsNoSuccess(t *testing.T) {
	t.Parallel()
	s := serve(t, ourLeader, failing("create persistentvolumeclaims in team", 1, errUnavailable))
	s.checkRun("undelete pv/v --as-claim=copy", "exit 1 reserved | reserved, but the PVC was not created: .*")
}

func TestWhatIsReadDecidesTheWrites(t *testing.T) {
	t.Parallel()
	const reservedOnce = "exit 0 reserved | the volume is protected now, [^|]* | after " + patchOfV
	namesakeInShop := all(second, with(&corev1.Namespace{Name: "shop"}), func(w *world) {
		w.pv.Spec.ClaimRef.Namespace = "shop"
	})
	classIsGone := all(onVolume(wellknown.AnnDeleteDelay, "24h"), func(w *world) { w.pv.Spec.StorageClassName = "gone" })

	for name, tc := range map[string]struct {
		world         change
		command, want string
	}{
		"it is reserved already": {all(retained, reservedFor("data")), "data -n team", "exit 0 reserved | the volume is protected now, [^|]*"},
		"its class is gone":      {classIsGone, "data -n team", reservedOnce},
		"another namespace has the name too": {
			namesakeInShop, "team/data shop/data", "exit 0 reserved reserved | .* | after " + patchOfV + ", patch persistentvolumes w",
		},
		"another PVC is Pending": {
			all(second, releasedFrom("wal"), withClaim(fixture.Claim("wal"))), "data -n team", reservedOnce,
		},
		"its namespace is gone": {
			inNamespace(namespaceFacts{isMissing: true}), "pv/v --as-claim=copy --trust-namespace",
			"exit 1 reserved | reserved, but the PVC was not created: create namespace team, [^|]* | after " + patchOfV,
		},
		"a dry run":               {all(), "pv/v --as-claim=copy --dry-run=client", "exit 0 bound | [^|]*"},
		"a dry run on the server": {all(), "pv/v --as-claim=copy --dry-run=server", "exit 0 bound | [^|]*"},
		"a dry run of a restart":  {recreatedByWeb, "data -n team --restart --dry-run=server", "exit 0 [^|]* | [^|]*"},

		"--all stays in its namespace":   {all(namesakeInShop, releasedFrom("wal")), "--all -n team", reservedOnce},
		"--all finds nothing":            {boundTo("data"), "--all -n team", "error: no volume of a deleted PVC is left [^|]*"},
		"the PV is of another namespace": {all(), "pv/v -n shop", `error: PersistentVolume v belongs to namespace "team"[^|]*`},
		"the PV has lost its claimRef":   {claimRefRemoved, "pv/v -n team", "error: PersistentVolume v has no claimRef[^|]*"},
		"one name is wrong": {
			all(), "pv/typo pv/v", `exit 0 reserved | the volume is protected now, [^|]* | error: .*"typo" not found[^|]* | after ` + patchOfV,
		},
		"one name of a restart is wrong": {
			recreatedByWeb, "pv/typo pv/old-data --restart",
			"exit 1 refused reserved | .* the restart was refused for pv/typo | after patch persistentvolumes old-data",
		},
		"a restart finds its namespace": {recreatedByWeb, "pv/old-data --restart", "exit 0 bound.* | the volume is protected now, .*"},
		"a restart in two namespaces":   {namesakeInShop, "pv/v pv/w --restart", "error: " + errOneNamespace.Error()},
		"a restart for another cluster": {all(), "pv/typo --restart --if-uid=00000000", "error: " + errOtherUID.Error()},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			serve(t, all(ourLeader, tc.world)).checkRun("undelete "+tc.command, tc.want)
		})
	}
}

func TestReadOnlyConnectionSendsNoWrite(t *testing.T) {
	t.Parallel()
	s := serve(t, all())
	s.inSimulatedTime(func(ctx context.Context) {
		c, _ := s.read(ctx, s.command("deleted").Shared().Options)
		if err := c.CoreV1().PersistentVolumes().Delete(ctx, "v", metav1.DeleteOptions{}); err == nil {
			t.Error("the PV has been deleted")
		}
	})
}

// A large cluster has thousands of nodes, and a rescue is in a hurry.
func TestNodesAreReadOnlyForALocalVolume(t *testing.T) {
	t.Parallel()
	s := serve(t, all(second, onLostNode, func(w *world) { w.pv.Spec.ClaimRef.Namespace = "shop" }))
	s.run("deleted -n team")
	if s.counts["list nodes"] > 0 {
		t.Error("the nodes were listed")
	}
}

// The receipt must not keep a deadline that the first run has found to be wrong.
func TestSecondRunKnowsOfAShortenedDelay(t *testing.T) {
	t.Parallel()
	s := serve(t, ourLeader, delayBecomes("1m"))
	for range 2 {
		s.checkRun("undelete data -n team", "exit 1 reserved | reserved, but the data may be gone: .*")
		s.interferences = nil
	}
}

// Whoever has a namespace of the old name would get the data. With several namespaces, one list
// takes the place of a request for each.
func TestOnlyTheOldNamespaceIsTrusted(t *testing.T) {
	t.Parallel()
	inShop := all(second, func(w *world) { w.pv.Spec.ClaimRef.Namespace = "shop" })
	shop := func(meta metav1.ObjectMeta) change {
		meta.Name = "shop"
		return with(&corev1.Namespace{ObjectMeta: meta})
	}
	old := metav1.NewTime(noon.AddDate(-1, 0, 0))

	for name, tc := range map[string]struct {
		namespace change
		want      string
	}{
		"old":         {shop(metav1.ObjectMeta{CreationTimestamp: old}), "the volume is protected now"},
		"new":         {shop(metav1.ObjectMeta{CreationTimestamp: metav1.NewTime(noon)}), "refused: namespace shop is newer"},
		"gone":        {all(), "refused: namespace shop is gone"},
		"Terminating": {shop(metav1.ObjectMeta{CreationTimestamp: old, DeletionTimestamp: &old}), "refused: namespace shop is gone"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			world := all(ourLeader, inShop, tc.namespace)
			want := "exit .* | " + tc.want + ".*"
			serve(t, world).checkRun("undelete pv/w", want)

			want = "exit .* | " + tc.want + ".* | the volume is protected now.*"
			serve(t, world).checkRun("undelete pv/w pv/v", want)
			serve(t, world, failing("list namespaces", 1, forbidden("namespaces"))).checkRun("undelete pv/w pv/v", want)
		})
	}
}

// The test finds the reads of each story itself, and lets each fail from its first, second and third
// time on. The golden file has every answer that differs from the undisturbed one.
func TestEachReadFails(t *testing.T) {
	t.Parallel()
	inTwoNamespaces := all(
		onClass(wellknown.AnnRebind, "true"), heldClaim("wal"), second, onLostNode, attached,
		func(w *world) { w.pv.Spec.ClaimRef.Namespace = "shop" },
	)

	var transcript strings.Builder
	for _, story := range []struct {
		name    string
		world   change
		command string
	}{
		{"a list", inTwoNamespaces, "deleted -A"},
		{"a released volume", all(), "undelete data -n team"},
		{"one of two volumes", second, "undelete pv/v"},
		{"a pod is stopping", all(noDelay, boundTo("data"), deleting("data"), pod("db", "data"), stopping), "undelete --all -n team"},
		{"only an attachment keeps it", all(noDelay, attached), "undelete data -n team"},
		{"the PV was deleted too", forcedOut, "undelete data -n team"},
		{"only the PV was deleted", onlyPVDeleted, "undelete " + repair},
		{"a restart", heldByReplica, "undelete data-db-0 -n team --restart"},
	} {
		world := all(ourLeader, story.world)
		undisturbed := serve(t, world)
		usual := undisturbed.run(story.command)
		fmt.Fprintf(&transcript, "\n# %s\n$ %s\n%s\n", story.name, story.command, usual)

		for _, request := range slices.Sorted(maps.Keys(undisturbed.counts)) {
			if !strings.HasPrefix(request, "list ") && !strings.HasPrefix(request, "get ") {
				continue
			}
			previous := usual
			for nth := 1; nth <= min(undisturbed.counts[request], 3); nth++ {
				failed := serve(t, world, failing(request, nth, errUnavailable)).run(story.command)
				if failed != previous {
					fmt.Fprintf(&transcript, "- %s fails from #%d: %s\n", request, nth, failed)
				}
				previous = failed
			}
			if denied := serve(t, world, failing(request, 1, forbidden("that"))).run(story.command); denied != usual {
				fmt.Fprintf(&transcript, "- %s is forbidden: %s\n", request, denied)
			}
		}
	}
	golden.Compare(t, "testdata/failed-reads.golden", transcript.String())
}

// A restart deletes PVCs and pods, so each of its steps must rest on reads that have all succeeded.
func TestRestartTakesNoStepAfterAFailedRead(t *testing.T) {
	t.Parallel()
	const command = "undelete data -n team --restart"
	world := all(ourLeader, recreatedByWeb)
	undisturbed := serve(t, world)
	undisturbed.checkRun(command, "exit 0 bound.*")

	for _, read := range []string{
		listOfClaims, listOfPVs + " old-data", "list pods in team", "list statefulsets in team", "get namespaces team",
	} {
		for steps := 1; steps < len(undisturbed.changes); steps++ {
			s := serve(t, world, func(s *served, request string, _ int) error {
				s.mu.Lock()
				defer s.mu.Unlock()
				if request == read && len(s.changes) >= steps {
					return errUnavailable
				}
				return nil
			})
			s.checkRun(command, "exit 1 .* while waiting for the API server: .*etcd is down | after "+
				strings.Join(undisturbed.changes[:steps], ", "))
		}
	}
}

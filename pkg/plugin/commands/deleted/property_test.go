package deleted

import (
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	clienttesting "k8s.io/client-go/testing"

	"github.com/csi-sidecars/external-provisioner/pkg/base/lists"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/remedy"
)

// accident is a random namespace, and a command for some of its claims.
type accident struct {
	*simulation
	random *rand.Rand
	// named has the claims for --restart, and alsoNamed those that only plain undelete is given.
	named, alsoNamed []string
	// command has --if-uid for the UIDs that the named claims have at first, or for others if misdirected.
	command     string
	misdirected bool
	// ordinary is set if nothing stands in the way, so that every named claim must come back.
	ordinary bool
}

func newAccident(t *testing.T, seed uint64) *accident {
	t.Helper()
	a := &accident{random: rand.New(rand.NewPCG(seed, 0)), ordinary: true}
	oneIn := func(n int) bool { return a.random.IntN(n) == 0 }
	changes := []change{noVolumes}
	complicate := func(odds int, each ...change) {
		for _, c := range each {
			if oneIn(odds) {
				changes, a.ordinary = append(changes, c), false
			}
		}
	}
	replicas, claims := a.random.IntN(4), []string{"a", "b"}
	if oneIn(15) {
		replicas = 8 + a.random.IntN(3)
	}
	for i := range replicas {
		claims = append(claims, fmt.Sprint("data-db-", i))
	}
	for i, claim := range claims {
		if i > 0 && oneIn(4) {
			changes = append(changes, healthy(claim))
			continue
		}
		if hasTriedSomething := i > 0 && oneIn(10); hasTriedSomething {
			habits := []change{
				finalizerRemoved(claim), all(finalizerRemoved(claim), pvDeleted), all(goneClaim(claim), claimRefRemoved, boundAs(claim, "new-"+claim)),
			}
			changes, a.alsoNamed, a.ordinary = append(changes, habits[a.random.IntN(len(habits))]), append(a.alsoNamed, claim), false
			continue
		}
		changes = append(changes, []change{heldClaim(claim), heldClaim(claim), recreatedClaim(claim)}[a.random.IntN(3)])
		if isForgotten := i > 0 && oneIn(8); isForgotten {
			a.ordinary = false
		} else {
			a.named = append(a.named, claim)
		}
		complicate(20, pvDeleted)
		complicate(60, finalizer(claim, "example.com/other"), ownedBy(claim, "example.com/v1", "Import", "i"))
	}
	changes = append(changes, statefulSet(replicas, [][]string{nil, nil, {"b"}}[a.random.IntN(3)]...))
	complicate(16, grownTemplate, binderDown)
	for i, uses := range [][]string{{"a"}, {"b"}, {"a", "b"}}[:2+a.random.IntN(2)] {
		name := fmt.Sprint("web", i)
		changes = append(changes, pod(name, uses...), []change{all(), all(), withEphemeral, all(ofJob, completed)}[a.random.IntN(4)])
		complicate(40, bare, onDeadNode, neverReadyAgain, all(healthy(name+"-own"), ownedBy(name+"-own", "v1", "Pod", name)))
	}
	complicate(8, all(pod("waiting", "a"), ofJob, unscheduled))
	complicate(20, all(pod("finished", "a"), ofJob, completed, lingering))
	if oneIn(8) {
		changes, a.named, a.ordinary = append(changes, goneClaim("gone")), append(a.named, "gone"), false
	}
	a.simulation = simulate(t, changes...)

	var volumes, uids []string
	for _, claim := range a.named {
		volumes, uids = append(volumes, "pv/old-"+claim), append(uids, string(uidOf(claim)[:remedy.UIDLength]))
	}
	if a.misdirected = oneIn(12); a.misdirected {
		uids[a.random.IntN(len(uids))], a.ordinary = "12345678", false
	}
	a.command = strings.Join(volumes, " ") + " --if-uid=" + strings.Join(uids, ",")
	if byHand := oneIn(2); byHand && !a.misdirected {
		a.command = strings.Join(a.named, " ")
	}
	// The controllers also work between the reads of one round.
	a.beforeRequest = func(action clienttesting.Action) {
		if action.GetVerb() == "list" && oneIn(4) {
			a.moveAtRandom()
		}
	}
	return a
}

func (a *accident) moveAtRandom() bool {
	moves := a.moves()
	if len(moves) > 0 {
		moves[a.random.IntN(len(moves))]()
	}
	return len(moves) > 0
}

// run asks the decision for steps, and takes them. It returns the last one, and whether the run ended within maxSteps.
func (a *accident) run(maxSteps int) (last step, ended bool) {
	o, err := parse(a.command + " --restart -n team")
	a.check(err)
	o.Stderr = a.t.Output()
	l := a.newUndeleter(o).newRestarter(o.requests, o.ifUID)
	for left := maxSteps; left > 0; left-- {
		isQuiet := len(a.moves()) == 0
		r, next, err := l.decideStep(a.t.Context())
		a.check(err)
		last = next
		if last.action == stop || (last.action == await && isQuiet) {
			return last, true
		}
		if last.action == deleteClaim || last.action == deletePods {
			a.checkDeletion(r, last, l.input.dryRunsPassed)
		}
		if left == 1 && len(last.pods) > 1 { // The run is interrupted in the middle of this step.
			last.pods = last.pods[:1]
		}
		if err := l.takeStep(a.t.Context(), r, &last); !isOutdated(err) {
			a.check(err)
		}
		for a.random.IntN(3) > 0 && a.moveAtRandom() {
			continue
		}
	}
	return last, false
}

// checkDeletion compares a step with the true state of the cluster.
func (a *accident) checkDeletion(r *rescue, s step, rehearsed bool) {
	if refusals := r.refusals(); len(refusals) > 0 || !rehearsed {
		a.t.Fatalf("a deletion without a dry run, or after a refusal: %v", refusals)
	}
	if s.action == deleteClaim {
		a.checkRelease(a.claim(s.plan.target.Name))
	}
	for _, p := range s.pods {
		comesBack := controllerKind(p) == "ReplicaSet" || controllerKind(p) == "StatefulSet"
		if isOriginal := string(p.UID) == p.Name; !isOriginal || (!comesBack && p.Status.Phase != corev1.PodSucceeded) {
			a.t.Fatalf("pod %s is deleted, although it is a replacement or won't come back", p.Name)
		}
		for _, claim := range stored[*corev1.PersistentVolumeClaim](a.simulation) {
			isHeld := claim.DeletionTimestamp != nil && slices.Contains(claimsIn(p), claim.Name)
			isOwned := len(claim.OwnerReferences) > 0 && claim.OwnerReferences[0].UID == p.UID && claim.Name != p.Name+"-tmp"
			if isHeld || isOwned {
				a.checkRelease(claim)
			}
		}
		for _, name := range claimsIn(p) {
			old := a.pv("old-" + name)
			if a.claim(name) == nil && old.Spec.ClaimRef != nil && (old.Spec.ClaimRef.UID != "" || old.DeletionTimestamp != nil) {
				a.t.Fatalf("DATA LOST: pod %s is all that keeps volume %s", p.Name, old.Name)
			}
		}
		a.checkTurn(p)
	}
}

func (a *accident) checkRelease(claim *corev1.PersistentVolumeClaim) {
	switch pv := a.pv(claim.Spec.VolumeName); {
	case pv.Spec.PersistentVolumeReclaimPolicy != corev1.PersistentVolumeReclaimRetain, pv.DeletionTimestamp != nil:
		a.t.Fatalf("DATA LOST: volume %s is released, and is not kept", pv.Name)
	case !slices.Contains(a.named, claim.Name), claim.UID != uidOf(claim.Name):
		a.t.Fatalf("PVC %s with UID %s goes, although the command is not for it", claim.Name, claim.UID)
	case a.pv("old-"+claim.Name).Status.Phase != corev1.VolumeAvailable:
		a.t.Fatalf("PVC %s goes before its old volume is Available", claim.Name)
	case slices.Contains(claim.Finalizers, "example.com/other"):
		a.t.Fatalf("PVC %s can never go, so its pods stay down", claim.Name)
	}
}

// checkTurn checks that a replica that serves the old data, and shares no claim, stops only while all others are Ready.
func (a *accident) checkTurn(p *corev1.Pod) {
	ofSet := func(p *corev1.Pod) bool { return controllerKind(p) == "StatefulSet" }
	if !ofSet(p) || len(claimsIn(p)) > 1 || a.pv("new-data-"+p.Name) != nil {
		return
	}
	if ready := lists.Filter(lists.Filter(stored[*corev1.Pod](a.simulation), ofSet), serves); len(ready) < len(lists.Filter(a.world.pods, ofSet)) {
		a.t.Fatalf("pod %s stops while only %v are Ready", p.Name, podNames(ready))
	}
}

// ending names how the last run has ended, and checks that the cluster agrees.
func (a *accident) ending(last step) string {
	switch {
	case len(last.refusals) > 0 && last.refusals[0].cause != "":
		return "refusal"
	case last.action == await && last.awaited != "":
		return "wait"
	}
	ending := "Bound"
	for _, name := range a.named {
		switch pv, claim := a.pv("old-"+name), a.claim(name); {
		case name == "gone" && pv.Status.Phase == corev1.VolumeAvailable:
			ending = "reservation"
		case a.isUnusable(name), claim.Spec.VolumeName != pv.Name, strings.Contains(fmt.Sprint(pv.Annotations), `"claim"`):
			a.t.Fatalf("the command has succeeded, but PVC %s is not back, or its copy is left: %v", name, pv.Annotations)
		}
	}
	return ending
}

func TestRestartInRandomNamespaces(t *testing.T) {
	t.Parallel()
	const seeds = 150
	endings := make([]string, seeds)
	t.Cleanup(func() {
		if kinds := sets.New(endings...); !kinds.Has("") && len(kinds) != 4 { // A seed that -run has left out has no ending.
			t.Errorf("the namespaces only end with %v", sets.List(kinds))
		}
	})
	for seed := range uint64(seeds) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			a := newAccident(t, seed)
			t.Log("undelete --restart", a.command)
			for range a.random.IntN(4) {
				a.run(1 + a.random.IntN(15))
				t.Log("(interrupted)")
			}
			a.server.ClearActions()
			last, ended := a.run(500)
			const requestsPerClaim = 150
			if requests := len(a.server.Actions()); !ended || requests > requestsPerClaim*(len(a.named)+1) {
				t.Fatalf("the command goes in circles: %d requests for %d PVCs", requests, len(a.named))
			}
			ending := a.ending(last)
			endings[seed] = ending
			a.settle()
			switch gotEmpty := stored[*corev1.PersistentVolume](a.simulation)[0]; {
			case strings.HasPrefix(gotEmpty.Name, "empty-"):
				t.Errorf("PVC %s has come back empty", gotEmpty.Spec.ClaimRef.Name)
			case a.misdirected && a.writes > 0:
				t.Errorf("%d writes for another UID", a.writes)
			case ending == "refusal" && len(a.deletions) > 0:
				t.Errorf("%v were deleted, although the restart is refused: %s", a.deletions, last.refusals[0].cause)
			case a.ordinary && ending != "Bound":
				t.Errorf("an ordinary rescue ends with a %s: %s%v", ending, last.awaited, last.refusals)
			}
			writes := a.writes
			if again, _ := a.run(500); a.ending(again) != ending || a.writes != writes {
				t.Errorf("after a %s, one more run writes %d times, and ends with a %s", ending, a.writes-writes, a.ending(again))
			}
		})
	}
}

var offeredRestart = regexp.MustCompile(`undelete -n team (.* --restart .*)`)

// The simulation checks of each output that a failure has a next step.
func TestAdviceInRandomNamespaces(t *testing.T) {
	t.Parallel()
	for seed := range uint64(150) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			a := newAccident(t, seed)
			// Every name has a PersistentVolume with its data.
			check := func(output string) string {
				t.Log(output)
				if strings.Contains(oneLine(output), "data is gone") {
					t.Error("data with a PersistentVolume is called gone")
				}
				return output
			}
			check(onScreen(a.world.list(""), false))
			names := slices.Concat(a.named, a.alsoNamed)
			_, output := a.undelete(strings.Join(names, " "))
			offer := offeredRestart.FindStringSubmatch(check(output))
			for _, name := range names {
				pv := a.pv("old-" + name)
				isKept := pv.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimRetain || pv.Spec.ClaimRef == nil || pv.Spec.ClaimRef.UID == ""
				if !isKept || pv.DeletionTimestamp != nil {
					t.Errorf("volume %s is left unprotected", pv.Name)
				}
			}
			if offer == nil {
				_, output = a.undelete(strings.Join(names, " ") + " --restart")
				check(output)
				return
			}
			if report, output := a.undelete(offer[1]); strings.Contains(outcomes(report), outcomeRefused) {
				t.Errorf("the offered restart is refused:\n%s", output)
			} else {
				check(output)
			}
		})
	}
}

package e2e

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/manual"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// A copy is a PVC that names the volume of another PVC, the original. These tests do what the plugin
// advises for a copy, and look at the files.

// The states of an original, which determine the phase of its PV.
const (
	originalBound       = "Bound"
	originalTerminating = "Terminating"
	originalGone        = "gone"
	// originalRecreated means that a PVC of its name has a new volume.
	originalRecreated = "recreated"
)

// The states of a copy.
const (
	copyLost        = "Lost"
	copyPending     = "Pending"
	copyTerminating = "Terminating"
)

// The places of a copy.
const (
	underNewName     = "new name"
	underOldName     = "old name"
	inOtherNamespace = "other namespace"
)

// copyState is one combination of the volume's protection and the states of both PVCs.
type copyState struct {
	policy   corev1.PersistentVolumeReclaimPolicy
	delay    string
	original string
	copy     string
	place    string
}

// allCopyStates returns every state that can last.
func allCopyStates() []copyState {
	var states []copyState
	for _, policy := range []corev1.PersistentVolumeReclaimPolicy{corev1.PersistentVolumeReclaimDelete, corev1.PersistentVolumeReclaimRetain} {
		for _, delay := range []string{"0", "24h"} {
			for _, original := range []string{originalBound, originalTerminating, originalGone, originalRecreated} {
				for _, copied := range []string{copyLost, copyPending, copyTerminating} {
					for _, place := range []string{underNewName, underOldName, inOtherNamespace} {
						state := copyState{policy: policy, delay: delay, original: original, copy: copied, place: place}
						if state.canLast() {
							states = append(states, state)
						}
					}
				}
			}
		}
	}
	return states
}

func (s copyState) canLast() bool {
	switch s.place {
	case underOldName:
		return s.original == originalGone
	case inOtherNamespace:
		// Such a copy doesn't keep the volume, which is therefore erased before anybody can ask.
		isErasedAtOnce := s.isAtRisk() && s.delay == "0" && s.original != originalTerminating
		return !isErasedAtOnce
	}
	return true
}

func (s copyState) isAtRisk() bool {
	return s.policy == corev1.PersistentVolumeReclaimDelete && s.original != originalBound
}

func (s copyState) String() string {
	return fmt.Sprintf("%s, delay %s, original %s, copy %s, %s", s.policy, s.delay, s.original, s.copy, s.place)
}

// copyCase is a copyState in a cluster.
type copyCase struct {
	copyState
	// home is the namespace of the original, and away that of the copy. They may be the same.
	home, away *environment
	class      string
	copyName   string
	data       userData
}

// newCopyCase creates the original. Its class has a delay for now, so that the volume waits for the copy.
func newCopyCase(operator *environment, state copyState) *copyCase {
	c := &copyCase{copyState: state, home: operator.inNewNamespace(), copyName: "renamed"}
	c.away = c.home
	switch state.place {
	case underOldName:
		c.copyName = "data"
	case inOtherNamespace:
		c.away = operator.inNewNamespace()
	}

	c.class = c.home.Class(operator.t, fixture.Class("c").Policy(state.policy).Annotation(wellknown.AnnDeleteDelay, "24h"))
	c.home.Claim(operator.t, fixture.Claim("data").Class(c.class))
	return c
}

// changeOriginal writes the files, and brings the original into its state.
func (c *copyCase) changeOriginal() {
	c.data = c.home.fill("data", 1)
	switch c.original {
	case originalBound:
		c.home.createPodFor("data")
	case originalTerminating:
		c.home.createPodFor("data")
		c.home.DeleteClaim(c.home.t, "data")
	case originalGone:
		c.home.release(c.data.pv)
	case originalRecreated:
		c.home.release(c.data.pv)
		c.home.createAndFill("data", c.class)
	}
}

func (c *copyCase) createCopy() {
	claim := fixture.Claim(c.copyName).Class(c.class).Volume(c.data.pv.Name)
	if c.copy == copyPending {
		c.away.Claim(c.away.t, claim)
		return
	}

	c.away.Claim(c.away.t, claim.Annotation(storagehelpers.AnnBindCompleted, "yes"))
	c.away.awaitPhase(c.copyName, corev1.ClaimLost)
	if c.copy == copyTerminating {
		c.away.createPodFor(c.copyName)
		c.away.DeleteClaim(c.away.t, c.copyName)
	}
}

var (
	alarm        = regexp.MustCompile(`can erase|(be|is) erased`)
	recreateHint = regexp.MustCompile(`recreated without`)
)

// followAdvice asks as the tenant, and then as the administrator to whom the tenant is sent.
func (c *copyCase) followAdvice(t *testing.T) {
	t.Helper()
	ws := manual.NewWorkstation(t, c.away.World)
	explain := "kubectl csi-provisioner explain -n " + c.away.Namespace + " " + c.copyName

	forTenant := oneLine(ws.Run(explain + " --as=tenant"))
	expect(t, alarm.MatchString(forTenant), "a warning for the tenant", forTenant)
	expect(t, strings.Contains(forTenant, "ask an administrator to run "+explain), "the way to an administrator", forTenant)
	expect(t, !recreateHint.MatchString(forTenant), "no advice to recreate the copy for the tenant", forTenant)

	answer := ws.Run(explain)
	isWarned := alarm.MatchString(oneLine(answer))
	if isWarned != c.isAtRisk() {
		t.Errorf("the answer warns: %t, but the data is at risk: %t", isWarned, c.isAtRisk())
	}
	for _, command := range manual.Suggested(answer) {
		ws.Obey(command)
	}

	away := &environment{t: t, World: c.away.World}
	advisesRecreating := recreateHint.MatchString(oneLine(answer))
	isTrueCopy := c.original == originalBound && c.copy == copyLost
	if advisesRecreating != isTrueCopy {
		t.Errorf("the answer advises recreating the copy: %t, want %t", advisesRecreating, isTrueCopy)
	}
	if advisesRecreating {
		wantOutput(t, oneLine(answer), "a new, empty volume")
		away.removeClaims(c.copyName)
		away.createAndFill(c.copyName, c.class)
	}
}

func (s *environment) stopPods() {
	s.t.Helper()
	if err := s.Client.CoreV1().Pods(s.Namespace).DeleteCollection(s.t.Context(), metav1.DeleteOptions{}, metav1.ListOptions{}); err != nil {
		s.t.Fatal(err)
	}
}

// awaitDeletedClaims waits until the PVCs that only pods were holding are gone.
func (c *copyCase) awaitDeletedClaims() {
	if c.copy == copyTerminating {
		c.away.awaitClaimGone(c.copyName)
	}
	if c.original == originalTerminating {
		c.home.awaitClaimGone("data")
		await.Eventually(c.home.t, "the PV is not Bound, or is gone", func(ctx context.Context) (bool, error) {
			pv, err := c.home.Client.CoreV1().PersistentVolumes().Get(ctx, c.data.pv.Name, metav1.GetOptions{})
			return err != nil || pv.Status.Phase != corev1.VolumeBound, sidecar.IgnoreNotFound(err)
		})
	}
}

// Each step is taken for all states together, so that the test waits for the sidecar only three times.
//
//nolint:tparallel // The files can be checked only after all advice has been followed.
func TestAdviceForACopyKeepsTheData(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "it runs the plugin in over a hundred states")
	plane := cluster.StartForTest(t, cluster.Options{})
	operator := &environment{t: t, World: sidecar.NewWorld(t, plane, memdriver.Config{Dir: t.TempDir()})}
	operator.startInPod(asLeader...)

	var cases []*copyCase
	for _, state := range allCopyStates() {
		cases = append(cases, newCopyCase(operator, state))
	}
	for _, c := range cases {
		grantEdit(t, c.away.Client, c.away.Namespace)
		c.changeOriginal()
		c.createCopy()
	}

	// A copy keeps a volume only once it is in the sidecar's cache.
	operator.passBy()
	for _, c := range cases {
		operator.setDeleteDelay(c.class, c.delay)
	}
	operator.passBy()

	t.Run("advice", func(t *testing.T) {
		for _, c := range cases {
			t.Run(c.String(), func(t *testing.T) {
				t.Parallel()
				c.followAdvice(t)
			})
		}
	})

	for _, c := range cases {
		c.home.stopPods()
		c.away.stopPods()
	}
	for _, c := range cases {
		c.awaitDeletedClaims()
		operator.setDeleteDelay(c.class, "0")
	}
	operator.passBy()

	for _, c := range cases {
		t.Run("files/"+c.String(), func(t *testing.T) {
			(&environment{t: t, World: operator.World}).wantIntact(c.data)
		})
	}
}

// application is a Deployment with the PVC "data". It takes the strategy.
const application = `apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  strategy: {type: %s}
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      terminationGracePeriodSeconds: 0
      tolerations: [{operator: Exists}]
      containers: [{name: web, image: none}]
      volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]
`

// renameSteps are the steps of renaming a PVC by copying it.
var renameSteps = map[string]func(*incident){
	"copy": func(in *incident) {
		in.Claim(in.t, in.copyOfData())
		in.awaitPhase("renamed", corev1.ClaimLost)
	},
	"switch": func(in *incident) {
		const volumes = `{"volumes":[{"name":"data","persistentVolumeClaim":{"claimName":"renamed"}}]}`
		in.run(`kubectl patch deploy web -n NAMESPACE -p '{"spec":{"template":{"spec":` + volumes + `}}}'`)
		in.awaitPodWith("renamed", corev1.PodPending)
	},
	"delete": func(in *incident) { in.DeleteClaim(in.t, "data") },
}

func (s *environment) awaitPodWith(claim string, phase corev1.PodPhase) {
	s.t.Helper()
	matches := func(pod corev1.Pod) bool {
		hasClaim := pod.Spec.Volumes[0].PersistentVolumeClaim.ClaimName == claim
		return hasClaim && pod.Status.Phase == phase && pod.DeletionTimestamp == nil
	}
	await.Eventually(s.t, fmt.Sprintf("a pod with PVC %s is %s", claim, phase), func(ctx context.Context) (bool, error) {
		pods, err := s.Client.CoreV1().Pods(s.Namespace).List(ctx, metav1.ListOptions{})
		return err == nil && slices.ContainsFunc(pods.Items, matches), err
	})
}

func TestRenamedClaimIsLedToItsData(t *testing.T) {
	t.Parallel()
	plane := startWorkloadCluster(t)
	orders := []string{
		"copy switch delete", "copy delete switch", "switch copy delete",
		"switch delete copy", "delete copy switch", "delete switch copy",
	}
	// A rolling update keeps the old pod, so the original stays Terminating, and is rescued.
	claimWithData := map[string]string{"RollingUpdate": "data", "Recreate": "renamed"}

	for _, order := range orders {
		for strategy, wantClaim := range claimWithData {
			t.Run(order+"/"+strategy, func(t *testing.T) {
				t.Parallel()
				in := newIncidentIn(t, plane, nil)
				in.ws.Write("web.yaml", fmt.Sprintf(application, strategy))
				in.run("kubectl apply -n NAMESPACE -f web.yaml")
				in.run("kubectl rollout status deploy/web -n NAMESPACE")

				for step := range strings.FieldsSeq(order) {
					renameSteps[step](in)
				}
				if strategy == "Recreate" {
					in.awaitPV(in.data.pv.Name, "is Released", isReleased)
				}
				in.operator.passBy() // A copy keeps a volume only once it is in the sidecar's cache.
				in.endDelays()

				in.obeyAdviceFor("deploy/web")
				in.wakeBinder("renamed")
				in.awaitPodWith(wantClaim, corev1.PodRunning)
				in.wantDataIn(wantClaim, in.data)
			})
		}
	}
}

func (in *incident) obeyAdviceFor(object string) {
	in.t.Helper()
	answer := in.ws.Obey("kubectl csi-provisioner explain -n " + in.Namespace + " " + object)
	if recreateHint.MatchString(answer) {
		in.t.Fatal("the answer advises recreating the copy")
	}
}

func TestRescuedVolumeIsGivenToItsCopy(t *testing.T) {
	t.Parallel()
	in := newIncident(t)
	renameSteps["copy"](in)
	in.deleteData()
	// This reserves the volume for its old name, which the application doesn't use anymore.
	in.run("kubectl csi-provisioner undelete pv/VOLUME")

	in.obeyAdviceFor("renamed")
	in.wakeBinder("renamed")
	in.wantDataIn("renamed", in.data)
}

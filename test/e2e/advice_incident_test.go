package e2e

import (
	"regexp"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/manual"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// incident is a user whose PVC "data" has files, in a class with a delete delay.
type incident struct {
	// environment has the namespace of the user, and operator that of the sidecar.
	*environment
	operator *environment
	ws       *manual.Workstation
	class    string
	data     userData
}

// asLeader are the flags of a sidecar that the plugin can see, and that keeps its Lease on a busy machine.
var asLeader = []string{"--leader-election", "--leader-election-lease-duration=5m", "--leader-election-renew-deadline=4m"}

func newIncident(t *testing.T, flags ...string) *incident {
	t.Helper()
	cluster.Long(t, "it runs many commands of kubectl")
	return newIncidentIn(t, cluster.Shared(t), flags)
}

func newIncidentIn(t *testing.T, c *cluster.Cluster, flags []string) *incident {
	t.Helper()
	operator := &environment{t: t, World: sidecar.NewWorld(t, c, memdriver.Config{Dir: t.TempDir()})}
	operator.startInPod(flags...)

	in := &incident{operator: operator, environment: operator.inNewNamespace()}
	in.class = operator.Class(t, fixture.Class("c").Annotation(wellknown.AnnDeleteDelay, "24h"))
	in.data = in.createAndFill("data", in.class)

	in.ws = manual.NewWorkstation(t, in.World)
	in.ws.Values["CLAIM"] = "data"
	in.ws.Values["CLAIM_NAMESPACE"] = in.Namespace
	in.ws.Values["VOLUME"] = in.data.pv.Name
	return in
}

// inNewNamespace returns an environment for another namespace, with the same driver.
func (s *environment) inNewNamespace() *environment {
	other := &environment{t: s.t, World: new(*s.World)}
	other.Namespace = s.createNamespace()
	return other
}

// run runs a command, whose placeholders it fills in.
func (in *incident) run(command string) string {
	in.t.Helper()
	return in.ws.Run(in.ws.Values.FillIn(command))
}

// deploy creates the PVC "data" unless it exists, as applying the application's manifests does.
func (in *incident) deploy() {
	in.t.Helper()
	claim := fixture.Claim("data").Namespace(in.Namespace).Class(in.class).Obj()
	_, err := in.Client.CoreV1().PersistentVolumeClaims(in.Namespace).Create(in.t.Context(), claim, metav1.CreateOptions{})
	if err != nil && !apierrors.IsAlreadyExists(err) {
		in.t.Fatal(err)
	}
}

// endDelays gives the sidecar the time to erase whatever has lost its protection.
func (in *incident) endDelays() {
	in.setDeleteDelay(in.class, "0")
	in.operator.passBy()
}

// wantDataIn waits until the PVC is Bound, and fails the test unless the PVC and the volume with the
// data refer to each other. The phase alone doesn't tell, because the binder takes a while to make a PVC Lost.
func (s *environment) wantDataIn(name string, data userData) {
	s.t.Helper()
	claim, pv := s.Bound(s.t, name)
	if pv.Name != data.pv.Name {
		s.t.Fatalf("PVC %s is bound to %s, want %s", name, pv.Name, data.pv.Name)
	}
	if pv.Spec.ClaimRef.UID != claim.UID || pv.DeletionTimestamp != nil {
		s.t.Fatalf("PVC %s is losing its volume, which has the claimRef %v and the deletion time %v", name, pv.Spec.ClaimRef, pv.DeletionTimestamp)
	}
	s.wantIntact(data)
}

func (in *incident) wantData() {
	in.t.Helper()
	in.wantDataIn("data", in.data)
}

// wantDataAfterDeploy checks that the application gets its data when it is deployed again.
func (in *incident) wantDataAfterDeploy() {
	in.t.Helper()
	in.awaitPV(in.data.pv.Name, "is not Released", func(pv *corev1.PersistentVolume) bool { return !isReleased(pv) })
	in.deploy()
	in.wantData()
}

// rescue is what somebody else does about a deleted PVC. It returns the check that the result has lasted.
func (in *incident) rescue() (wantUnharmed func()) {
	in.run("kubectl csi-provisioner undelete pv/VOLUME --trust-namespace")
	in.wantDataAfterDeploy()
	return in.wantData
}

// wakeBinder changes a PVC, which the binder would otherwise look at only every 15 seconds.
func (s *environment) wakeBinder(claim string) {
	s.t.Helper()
	claims := s.Client.CoreV1().PersistentVolumeClaims(s.Namespace)
	err := cluster.Modify(s.t.Context(), claim, claims.Get, claims.Update, func(live *corev1.PersistentVolumeClaim) {
		metav1.SetMetaDataAnnotation(&live.ObjectMeta, "woken", live.ResourceVersion)
	})
	if err != nil {
		s.t.Fatal(err)
	}
}

// output returns the first matching command that the plugin prints, once it prints one.
func output(arguments, begins string) func(*incident) string {
	return func(in *incident) (command string) {
		await.Until(in.t, "the plugin prints "+begins, func() bool {
			_, printed := in.ws.Try(in.ws.Values.FillIn("kubectl csi-provisioner " + arguments))
			command = regexp.MustCompile("(?m)^ +" + begins + ".*").FindString(printed)
			return command != ""
		})
		return command
	}
}

// claimEvent and volumeEvent return the first matching command in the events of the PVC and of its PV.
func claimEvent(begins string) func(*incident) string {
	return func(in *incident) string { return in.commandInEvent(in.Namespace, "data", begins) }
}

func volumeEvent(begins string) func(*incident) string {
	return func(in *incident) string { return in.commandInEvent(metav1.NamespaceDefault, in.data.pv.Name, begins) }
}

func (s *environment) commandInEvent(namespace, object, begins string) (command string) {
	marked := regexp.MustCompile("`(" + begins + "[^`]*)`")
	await.Until(s.t, "an event of "+object+" has "+begins, func() bool {
		for _, event := range eventObjects(s.t, s.World, namespace, object) {
			if match := marked.FindStringSubmatch(event.Message); match != nil {
				command = match[1]
			}
		}
		return command != ""
	})
	return command
}

// undoScript returns the commands of the JSON field undo as a script that stops at the first failure.
func (in *incident) undoScript() string {
	explained, _ := ask[struct{ Undo []string }](in.t, in.Cluster.Kubeconfig(), "explain", "pv/"+in.data.pv.Name)
	if len(explained.Undo) == 0 {
		in.t.Fatal("explain has no undo")
	}
	return "set -e\n" + strings.Join(explained.Undo, "\n")
}

// printedManifestCommand saves the manifest that undelete has printed, and returns the command that it has named for that.
func (in *incident) printedManifestCommand() string {
	printed := in.run("cat undelete.log")
	in.ws.Write(in.data.pv.Name+".json", printedManifest.FindString(printed))
	return regexp.MustCompile(`kubectl create -f .*`).FindString(printed)
}

func (in *incident) replaceExampleNames(command string) string {
	return strings.NewReplacer("uploads", "CLAIM", "shop", "NAMESPACE", "team-a", "NAMESPACE").Replace(command)
}

// lookUpLease lists the operations right before the paste, as the advice says. If the PVC has none,
// the user pastes the command as it is.
func (in *incident) lookUpLease(command string) string {
	command = strings.ReplaceAll(command, "NAMESPACE", in.operator.Namespace)
	for _, op := range runOperations(in.t, in.operator.Options(), "--driver="+in.Driver.Name()) {
		if op.Claim == in.Namespace+"/"+in.ws.Values["CLAIM"] {
			return strings.ReplaceAll(command, "LEASE", op.Lease)
		}
	}
	return command
}

package explain

import (
	"errors"
	"strings"
	"testing"

	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes/fake"
	clienttesting "k8s.io/client-go/testing"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster/lookup"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/operations"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// That the controllers do what is explained is tested with them, in package provisioner.

const driverName = "driver.example.com"

// onlyClasses is a cache with a StorageClass of every name. The class "late" waits for the first pod.
type onlyClasses struct{ lookup.Cache }

func (onlyClasses) Claim(_, _ string) *corev1.PersistentVolumeClaim { return nil }
func (onlyClasses) PV(string) *corev1.PersistentVolume              { return nil }
func (onlyClasses) PVOfClaim(types.UID) *corev1.PersistentVolume    { return nil }

func (onlyClasses) Class(name string) *storagev1.StorageClass {
	class := fixture.Class(name).Provisioner(driverName)
	if name == "late" {
		class = class.WaitForFirstConsumer()
	}
	return class.Obj()
}

func pendingClaim() *fixture.ClaimBuilder {
	return fixture.Claim("c").UID("u").Class("fast").For(driverName)
}

func newExplainer(claim *fixture.ClaimBuilder) (*Explainer, *fake.Clientset) {
	client := fake.NewClientset(claim.Obj())
	settings := provisioning.Settings{Driver: driverName, VolumeNamePrefix: "pvc", VolumeNameUUIDLength: -1}
	settings.Capabilities.ControllerService = true
	settings.Capabilities.CreateDeleteVolume = true
	settings.Capabilities.Clone = true
	return &Explainer{
		Reader:   &lookup.Reader{Client: client, Cache: onlyClasses{}, Settings: settings},
		Segments: func() ([]map[string]string, bool) { return nil, false },
	}, client
}

func mustExplain(t *testing.T, x *Explainer) *ClaimExplanation {
	t.Helper()
	e, err := x.Claim(t.Context(), "default", "c")
	if err != nil {
		t.Fatal(err)
	}
	return e
}

func TestFailedReadsAndMissingObjectsAreErrors(t *testing.T) {
	t.Parallel()
	x, client := newExplainer(pendingClaim().FromClaim("elsewhere"))
	if _, err := x.Claim(t.Context(), "default", "d"); !errors.Is(err, ErrNoObject) {
		t.Errorf("error %v for a claim that is not there", err)
	}
	if _, err := x.PersistentVolume(t.Context(), "pv"); !errors.Is(err, ErrNoObject) {
		t.Errorf("error %v for a PersistentVolume that is not there", err)
	}

	client.PrependReactor("get", "*", func(action clienttesting.Action) (bool, runtime.Object, error) {
		name := action.(clienttesting.GetAction).GetName()
		refusal := apierrors.NewForbidden(action.GetResource().GroupResource(), name, errors.New("no right"))
		return name == "elsewhere", nil, refusal
	})
	_, err := x.Claim(t.Context(), "default", "c")
	if !apierrors.IsForbidden(err) || !strings.Contains(err.Error(), "elsewhere") {
		t.Errorf("error %v, want one that names what may not be read", err)
	}

	client.PrependReactor("*", "*", func(clienttesting.Action) (bool, runtime.Object, error) {
		return true, nil, apierrors.NewInternalError(errors.New("broken"))
	})
	if _, err := x.Claim(t.Context(), "default", "c"); err == nil {
		t.Error("a failed read is taken for an answer")
	}
}

func TestOperationsElsewhereAreNotDenied(t *testing.T) {
	t.Parallel()
	left := func(namespace, node string) []operations.Record {
		op := &operations.Operation{Node: node}
		op.Claim.UID = "u"
		lease := &coordinationv1.Lease{Namespace: namespace, Name: "op"}
		return []operations.Record{{Lease: lease, Operation: op}}
	}
	for cause, tc := range map[string]struct {
		seen Surroundings
		want Status
	}{
		"Lease former/op":        {Surroundings{Records: left("former", "")}, StatusUnknown},
		"Lease own/op of node n": {Surroundings{Records: left("own", "n")}, StatusUnknown},
		"no Leases":              {Surroundings{RecordsErr: errors.New("no Leases")}, StatusUnknown},
		"only its own":           {Surroundings{OthersErr: errors.New("only its own")}, StatusInProgress},
	} {
		x, _ := newExplainer(pendingClaim())
		tc.seen.Running, tc.seen.LeaseNamespace = CheckPassed, "own"
		x.Surroundings = &tc.seen
		if e := mustExplain(t, x); e.Status != tc.want || !strings.Contains(e.causeOf("NoOperation"), cause) {
			t.Errorf("%+v, want %s and a doubt because of %q", e.Explanation, tc.want, cause)
		}
	}
}

func TestARequestThatCannotBeSeenIsNoRefusal(t *testing.T) {
	t.Parallel()
	x, client := newExplainer(pendingClaim().FromClaim("source"))
	op := &operations.Operation{VolumeName: "pvc-u", ClassDigest: "of the class before its change"}
	op.Claim.UID, op.Class.Name = "u", "fast"
	x.Surroundings = &Surroundings{Running: CheckPassed, Records: []operations.Record{{Lease: &coordinationv1.Lease{}, Operation: op}}}
	client.PrependReactor("get", "*", func(action clienttesting.Action) (bool, runtime.Object, error) {
		return action.(clienttesting.GetAction).GetName() == "source", nil, apierrors.NewServiceUnavailable("overrun")
	})
	if e := mustExplain(t, x); e.Answer != answerUnknown || e.Status != StatusUnknown || !strings.Contains(e.Cause, "overrun") {
		t.Errorf("%+v, want unknown with the error", e.Explanation)
	}
}

func TestAnOmittedRequestIsNotPlanned(t *testing.T) {
	t.Parallel()
	x, _ := newExplainer(pendingClaim())
	op := &operations.Operation{VolumeName: "pvc-u"}
	op.Claim.UID = "u"
	record := operations.Record{Lease: &coordinationv1.Lease{}, Operation: op, RequestOmitted: true}
	x.Surroundings = &Surroundings{Running: CheckPassed, Records: []operations.Record{record}}

	if e := mustExplain(t, x); e.Answer != AnswerResume || e.Plan != nil {
		t.Errorf("got the answer %s and the plan %v, want resume without a plan", e.Answer, e.Plan)
	}
}

func TestAnExplainerSeesLaterPods(t *testing.T) {
	t.Parallel()
	x, client := newExplainer(pendingClaim().Class("late"))
	if e := mustExplain(t, x); !strings.Contains(e.Cause, "no pod uses") {
		t.Errorf("cause without a pod: %s", e.Cause)
	}
	pod := &corev1.Pod{Namespace: "default", Name: "web"}
	source := &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "c"}
	pod.Spec.Volumes = []corev1.Volume{{PersistentVolumeClaim: source}}
	if err := client.Tracker().Add(pod); err != nil {
		t.Fatal(err)
	}
	if e := mustExplain(t, x); !strings.Contains(e.Cause, "pod web is waiting for scheduler") {
		t.Errorf("cause with a pod: %s", e.Cause)
	}
}

// Users and programs identify checks by name. Names must not be empty, and must be unique within a list.
func TestCheckNamesAreUnique(t *testing.T) {
	t.Parallel()
	for _, checks := range [][]provisioning.Check{append(provisioning.NeedChecks(), provisioning.PlanChecks()...), provisioning.DeletionChecks()} {
		seen := map[string]bool{"": true}
		for _, check := range checks {
			if seen[check.Type] || seen[check.Statement] {
				t.Errorf("%+v is there twice, or says nothing", check)
			}
			seen[check.Type], seen[check.Statement] = true, true
		}
	}
}

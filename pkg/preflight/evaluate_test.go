package preflight

import (
	"errors"
	"io/fs"
	"strings"
	"testing"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/csi-sidecars/external-provisioner/deploy"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

func healthy() (Settings, Facts) {
	s := Settings{
		Driver: "d", Snapshots: true, CrossNamespace: true, LeaderElection: true, Capacity: true, Namespace: "ns", Lease: "d",
		Pod: "p", PodNamespace: "ns", Port: "8080", DrainTimeout: 20 * time.Second,
	}
	yes, grace := true, int64(40)
	probe := &corev1.Probe{ProbeHandler: corev1.ProbeHandler{HTTPGet: &corev1.HTTPGetAction{Port: intstr.FromString("http")}}}
	return s, Facts{
		User: "system:serviceaccount:ns:sa", Rights: []Rights{{need: s.needs(false)[0]}}, Nodes: 2,
		CSIDriver: &storagev1.CSIDriver{Spec: storagev1.CSIDriverSpec{StorageCapacity: &yes}}, Lease: &coordinationv1.Lease{},
		Pod: &corev1.Pod{Spec: corev1.PodSpec{TerminationGracePeriodSeconds: &grace, Containers: []corev1.Container{{
			Name: "csi-provisioner", Ports: []corev1.ContainerPort{{Name: "http", ContainerPort: 8080}}, LivenessProbe: probe, ReadinessProbe: probe,
		}}}},
	}
}

// Each case breaks one thing, and one check reports it.
func TestEvaluate(t *testing.T) {
	t.Parallel()
	missing := apierrors.NewNotFound(schema.GroupResource{}, "x")
	holder := "old_1"
	for name, tc := range map[string]struct {
		change func(*Settings, *Facts)
		want   Check // Message is a part of it
	}{
		"all is well": {},
		"no right":    {func(_ *Settings, f *Facts) { f.Rights[0].Denied = []string{"create of persistentvolumes"} }, Check{"Rights", Failed, "no create of persistentvolumes. Without it, volumes are not"}},
		"no right that is optional": {func(s *Settings, f *Facts) {
			f.Rights = []Rights{{need: need{file: "f", kind: role, namespace: "ns", optional: true}, Denied: []string{"get x"}}}
		}, Check{"Rights", Warning, "in namespace ns: no get x."}},
		"rights that are unknown":  {func(_ *Settings, f *Facts) { f.Rights[0].Err = errors.New("away") }, Check{"Rights", Unknown, "away"}},
		"somebody else's rights":   {func(_ *Settings, f *Facts) { f.User = "me" }, Check{"Rights", Warning, "--as=system:serviceaccount:"}},
		"no snapshots":             {func(_ *Settings, f *Facts) { f.NoSnapshots = true }, Check{"CustomResources", Warning, "does not serve VolumeSnapshot"}},
		"no attributes classes":    {func(s *Settings, f *Facts) { s.Modify, f.NoAttributesClasses = true, true }, Check{"CustomResources", Warning, "does not serve VolumeAttributesClass"}},
		"no grants":                {func(_ *Settings, f *Facts) { f.NoGrants = true }, Check{"CustomResources", Failed, "does not serve ReferenceGrant"}},
		"kinds that are unknown":   {func(_ *Settings, f *Facts) { f.KindsErr = errors.New("away") }, Check{"CustomResources", Unknown, "away"}},
		"no CSIDriver":             {func(_ *Settings, f *Facts) { f.CSIDriverErr = missing }, Check{"CSIDriver", Warning, "no CSIDriver object d"}},
		"capacity for nobody":      {func(_ *Settings, f *Facts) { f.CSIDriver.Spec.StorageCapacity = nil }, Check{"CSIDriver", Warning, "spec.storageCapacity"}},
		"no nodes":                 {func(_ *Settings, f *Facts) { f.Nodes = 0 }, Check{"CSINodes", Warning, "on no node"}},
		"a leader beside":          {func(s *Settings, f *Facts) { s.LeaderElection = false; f.Lease.Spec.HolderIdentity = &holder }, Check{"LeaderLease", Failed, "old_1 holds Lease ns/d"}},
		"a lease that is unknown":  {func(_ *Settings, f *Facts) { f.LeaseErr = errors.New("no right") }, Check{"LeaderLease", Unknown, "no right"}},
		"a short grace period":     {func(s *Settings, _ *Facts) { s.DrainTimeout = time.Minute }, Check{"Pod", Warning, "set it to 70"}},
		"no server for the probes": {func(s *Settings, f *Facts) { s.Port = ""; f.Pod.Spec.Containers[0].ReadinessProbe = &corev1.Probe{} }, Check{"Pod", Failed, "add --http-endpoint=:8080"}},
		"no readiness":             {func(_ *Settings, f *Facts) { f.Pod.Spec.Containers[0].ReadinessProbe = nil }, Check{"Pod", Warning, "no readinessProbe"}},
		"a pod of something else":  {func(_ *Settings, f *Facts) { f.Pod.Spec.Containers[0].Name = "x" }, Check{"Pod", Unknown, "its probes are not checked"}},
		"a pod that is unknown":    {func(_ *Settings, f *Facts) { f.PodErr = errors.New("no right") }, Check{"Pod", Unknown, "no right"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, f := healthy()
			if tc.change != nil {
				tc.change(&s, &f)
			}
			r := Report{Ready: true}
			r.Evaluate(s, f)
			var bad []Check
			for _, check := range r.Checks {
				if check.Result != OK {
					bad = append(bad, check)
				}
			}
			if tc.change == nil {
				if len(bad) > 0 {
					t.Errorf("checks %+v", bad)
				}
				return
			}
			if len(bad) != 1 || bad[0].Type != tc.want.Type || bad[0].Result != tc.want.Result || !strings.Contains(bad[0].Message, tc.want.Message) {
				t.Errorf("checks %+v, want %+v", bad, tc.want)
			}
			if r.Ready != (tc.want.Result != Failed) {
				t.Errorf("ready: %v", r.Ready)
			}
		})
	}
}

// All shipped files are asked for by some settings, and each part that is asked for is there.
func TestEachShippedRightIsAskedFor(t *testing.T) {
	t.Parallel()
	central := Settings{OperationLeases: true, LeaderElection: true, Topology: true, Snapshots: true, Attachments: true, Modify: true, Capacity: true, CrossNamespace: true}
	node := Settings{Node: true, NodeImmediate: true, NodeCleanup: true}
	asked := map[string]bool{}
	for _, n := range append(central.needs(true), node.needs(true)...) {
		if rules, err := shippedRules(n); err != nil || len(rules) == 0 {
			t.Errorf("%s of %s: %v", n.kind, n.file, err)
		}
		asked["kubernetes/"+n.file] = true
	}
	for _, file := range shippedFiles(t) {
		if !asked[file] {
			t.Errorf("nobody asks for %s", file)
		}
	}
}

func TestClassesThatNameSecrets(t *testing.T) {
	t.Parallel()
	class := storagev1.StorageClass{ObjectMeta: metav1.ObjectMeta{Name: "c"}, Provisioner: "d", Parameters: map[string]string{wellknown.ParamSecretName: "s"}}
	f := Facts{Classes: []storagev1.StorageClass{class}}
	if !f.namesSecrets("d") || f.namesSecrets("e") {
		t.Error("the secrets of d's class are not seen, or are e's")
	}
}

func shippedFiles(t *testing.T) []string {
	t.Helper()
	files, err := fs.Glob(deploy.Rights, "kubernetes/*")
	if err != nil || len(files) == 0 {
		t.Fatalf("%v, %v", files, err)
	}
	return files
}

package check

import (
	"errors"
	"io/fs"
	"slices"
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
	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/workload"
	"github.com/csi-sidecars/external-provisioner/pkg/setup/options"
)

func healthy() (Settings, ClusterFacts) {
	s := Settings{
		Driver: "d", Snapshots: true, CrossNamespace: true, LeaderElection: true, OperationLeases: true, Capacity: true, Namespace: "ns", Lease: "d",
		Pod: "p", PodNamespace: "ns", Port: "8080", DrainTimeout: 20 * time.Second,
	}
	yes, grace := true, int64(40)
	probe := &corev1.Probe{HTTPGet: &corev1.HTTPGetAction{Port: intstr.FromString("http")}}
	return s, ClusterFacts{
		User: "system:serviceaccount:ns:sa", Rights: []Rights{{requiredRole: s.baseRole()}}, Nodes: 2,
		Classes:   []storagev1.StorageClass{{Name: "c", Provisioner: "d"}},
		CSIDriver: &storagev1.CSIDriver{Spec: storagev1.CSIDriverSpec{StorageCapacity: &yes}}, Lease: &coordinationv1.Lease{},
		Pod: &corev1.Pod{Spec: corev1.PodSpec{TerminationGracePeriodSeconds: &grace, Containers: []corev1.Container{{
			Name: "csi-provisioner", Ports: []corev1.ContainerPort{{Name: "http", ContainerPort: 8080}}, LivenessProbe: probe, ReadinessProbe: probe,
		}}}},
	}
}

func healthyWorkload() (Settings, ClusterFacts) {
	s, f := healthy()
	s.Workload = &workload.Workload{Pod: f.Pod}
	s.Sidecar = &workload.Sidecar{Pod: f.Pod, Container: &f.Pod.Spec.Containers[0], Env: &workload.Environment{}}
	f.Pod.Name, f.Pod.Status.ContainerStatuses = "p", []corev1.ContainerStatus{{Name: "csi-provisioner", Ready: true}}
	s.deployed = &locate.Deployed{Workload: s.Workload, Container: s.Sidecar.Container, Pods: []*corev1.Pod{f.Pod}}
	s.deployed.Options = &options.Sidecar{Options: options.New(options.Environment{})}
	s.deployed.Options.Election.Enabled = true
	return s, f
}

// Each case breaks one thing, and one check reports it.
func TestEvaluate(t *testing.T) {
	t.Parallel()
	missing := apierrors.NewNotFound(schema.GroupResource{}, "x")
	holder := "old_1"
	for name, tc := range map[string]struct {
		change func(*Settings, *ClusterFacts)
		want   Check // Message is a part of it
	}{
		"all is well": {},
		"no right":    {func(_ *Settings, f *ClusterFacts) { f.Rights[0].Denied = []string{"create persistentvolumes"} }, Check{"Rights", Failed, "not allowed to create persistentvolumes. As a result, nothing is provisioned"}},
		"no right that is optional": {func(s *Settings, f *ClusterFacts) {
			f.Rights = []Rights{{file: "f", kind: kindRole, namespace: "ns", ifDenied: noClaimUpdates, Denied: []string{"get x"}}}
		}, Check{"Rights", Warning, "in namespace ns: not allowed to get x."}},
		"rights that are unknown": {func(_ *Settings, f *ClusterFacts) { f.Rights[0].Err = errors.New("away") }, Check{"Rights", Unknown, "away"}},
		"somebody else's rights":  {func(_ *Settings, f *ClusterFacts) { f.User = "me" }, Check{"Rights", Warning, "--as=system:serviceaccount:"}},
		"a default class that rebinds": {func(_ *Settings, f *ClusterFacts) {
			f.Classes[0].Annotations = map[string]string{wellknown.AnnRebind: "true", wellknown.AnnDeleteDelay: "1h", "storageclass.kubernetes.io/is-default-class": "true"}
		}, Check{"StorageClasses", Warning, "use a separate class"}},
		"a delay beside a reused directory": {func(_ *Settings, f *ClusterFacts) {
			f.Classes[0].Annotations = map[string]string{wellknown.AnnDeleteDelay: "1h"}
			f.Classes[0].Parameters = map[string]string{"server": "nas", "subDir": "team"}
		}, Check{"StorageClasses", Warning, "for new PVCs, use a class whose"}},
		"nothing to rebind": {func(_ *Settings, f *ClusterFacts) {
			f.Classes[0].Annotations = map[string]string{wellknown.AnnRebind: "always"}
		}, Check{"StorageClasses", Warning, "deleted with their PVCs"}},
		"a misspelled rebind": {func(_ *Settings, f *ClusterFacts) {
			f.Classes[0].Annotations = map[string]string{wellknown.AnnRebind: "yes", wellknown.AnnDeleteDelay: "1h"}
		}, Check{"StorageClasses", Failed, `is "yes"`}},
		"no snapshots":           {func(_ *Settings, f *ClusterFacts) { f.NoSnapshots = true }, Check{"CustomResources", Warning, "does not serve VolumeSnapshot"}},
		"no attributes classes":  {func(s *Settings, f *ClusterFacts) { s.Modify, f.NoAttributesClasses = true, true }, Check{"CustomResources", Warning, "does not serve VolumeAttributesClass"}},
		"no grants":              {func(_ *Settings, f *ClusterFacts) { f.NoGrants = true }, Check{"CustomResources", Failed, "does not serve ReferenceGrant"}},
		"kinds that are unknown": {func(_ *Settings, f *ClusterFacts) { f.KindsErr = errors.New("away") }, Check{"CustomResources", Unknown, "away"}},
		"no CSIDriver":           {func(_ *Settings, f *ClusterFacts) { f.CSIDriverErr = missing }, Check{"CSIDriver", Warning, "no CSIDriver object d"}},
		"capacity for nobody":    {func(_ *Settings, f *ClusterFacts) { f.CSIDriver.Spec.StorageCapacity = nil }, Check{"CSIDriver", Warning, "spec.storageCapacity"}},
		"no capacity for the scheduler": {func(s *Settings, f *ClusterFacts) {
			s.Capacity = false
			f.Classes[0].VolumeBindingMode = new(storagev1.VolumeBindingWaitForFirstConsumer)
		}, Check{"StorageClasses", Failed, "first repeat this check with --enable-capacity"}},
		"no nodes":                {func(s *Settings, f *ClusterFacts) { s.Topology, f.Nodes = true, 0 }, Check{"CSINodes", Failed, "not registered on any node"}},
		"a leader beside":         {func(s *Settings, f *ClusterFacts) { s.LeaderElection = false; f.Lease.Spec.HolderIdentity = &holder }, Check{"LeaderLease", Failed, "old_1 holds Lease ns/d"}},
		"a lease that is unknown": {func(_ *Settings, f *ClusterFacts) { f.LeaseErr = errors.New("no right") }, Check{"LeaderLease", Unknown, "no right"}},
		"a short grace period":    {func(s *Settings, _ *ClusterFacts) { s.DrainTimeout = time.Minute }, Check{"Pod", Warning, "at least 70"}},
		"no server for the probes": {func(s *Settings, f *ClusterFacts) {
			s.Port = ""
			f.Pod.Spec.Containers[0].ReadinessProbe = &corev1.Probe{}
		}, Check{"Pod", Failed, "add --http-endpoint=:8080"}},
		"no readiness":            {func(_ *Settings, f *ClusterFacts) { f.Pod.Spec.Containers[0].ReadinessProbe = nil }, Check{"Pod", Warning, "no readinessProbe"}},
		"a pod of something else": {func(_ *Settings, f *ClusterFacts) { f.Pod.Spec.Containers[0].Name = "x" }, Check{"Pod", Unknown, "its probes are not checked"}},
		"a pod that is unknown":   {func(_ *Settings, f *ClusterFacts) { f.PodErr = errors.New("no right") }, Check{"Pod", Unknown, "no right"}},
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
			if slices.ContainsFunc(bad, func(c Check) bool { return strings.Contains(c.Message, "delay=0") }) {
				t.Errorf("checks %+v advise what erases the waiting volumes", bad)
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
	node := Settings{Driver: "d", Node: true, NodeImmediate: true, NodeCleanup: true}
	f := ClusterFacts{Classes: []storagev1.StorageClass{classWithSecret("d", "ns", "s")}}
	f.Classes[0].Annotations = map[string]string{wellknown.AnnRebind: "true"}
	asked := map[string]bool{}
	for _, n := range append(central.requiredRoles(f), node.requiredRoles(f)...) {
		rules, err := shippedRules(n)
		if err != nil || len(rules) == 0 {
			t.Errorf("%s of %s: %v", n.kind, n.file, err)
		}
		for key := range n.ifDeniedByPermission {
			if !slices.ContainsFunc(n.permissions(rules), func(r permission) bool { return key == r.Resource || key == r.Verb+" "+r.Resource }) {
				t.Errorf("%s does not grant %s", n.file, key)
			}
		}
		asked["kubernetes/"+n.file] = true
	}
	for _, file := range shippedFiles(t) {
		if !asked[file] {
			t.Errorf("nobody asks for %s", file)
		}
	}
}

func classWithSecret(driver, namespace, name string) storagev1.StorageClass {
	return storagev1.StorageClass{Provisioner: driver, Parameters: map[string]string{
		wellknown.ParamSecretNamespace: namespace, wellknown.ParamSecretName: name,
	}}
}

func TestClassesThatNameSecrets(t *testing.T) {
	t.Parallel()
	var got []string
	for _, n := range secretRoles("d", []storagev1.StorageClass{
		{Provisioner: "d"},
		classWithSecret("other", "other", "s"),
		classWithSecret("d", "ns", "s"),
		classWithSecret("d", "ns", "s"),
		classWithSecret("d", "ns", "s-${pvc.annotations['a']}"),
		classWithSecret("d", "${pvc.namespace}", "s"),
	}) {
		got = append(got, n.namespace+"/"+n.objectName+" "+string(n.ifDenied.impact.result))
	}
	if want := []string{"ns/s Failed", "ns/ Failed", "/s Unknown"}; !slices.Equal(got, want) {
		t.Errorf("needs %q, want %q", got, want)
	}
}

// The cases that need a kubelet, a clock or a broken API server. Tests in test/e2e compare others with a sidecar.
func TestAnswers(t *testing.T) {
	t.Parallel()
	missing := apierrors.NewNotFound(schema.GroupResource{}, "x")
	quota := apierrors.NewForbidden(schema.GroupResource{}, "x", errors.New("exceeded quota"))
	refused := apierrors.NewForbidden(schema.GroupResource{}, "x", errors.New("no right"))
	for name, tc := range map[string]struct {
		change           func(*Settings, *ClusterFacts)
		works, crashSafe Verdict
	}{
		"all is well":                {func(*Settings, *ClusterFacts) {}, Yes, Yes},
		"no service account":         {func(_ *Settings, f *ClusterFacts) { f.accountErr = missing }, No, Yes},
		"no ConfigMap":               {func(s *Settings, _ *ClusterFacts) { s.Sidecar.Env.Missing = []error{missing} }, No, Yes},
		"no token":                   {func(_ *Settings, f *ClusterFacts) { f.Pod.Spec.AutomountServiceAccountToken = new(false) }, No, Yes},
		"no name of the driver":      {func(s *Settings, _ *ClusterFacts) { s.Driver = "" }, Undecided, Yes},
		"classes cannot be read":     {func(_ *Settings, f *ClusterFacts) { f.ClassesErr = errors.New("no right") }, Undecided, Yes},
		"no answer to the dry run":   {func(_ *Settings, f *ClusterFacts) { f.leaseDryRunErr = errors.New("away") }, Yes, Undecided},
		"a quota, the lease exists":  {func(_ *Settings, f *ClusterFacts) { f.leaseDryRunErr = quota }, Yes, No},
		"a quota, there is no lease": {func(_ *Settings, f *ClusterFacts) { f.leaseDryRunErr, f.LeaseErr = quota, missing }, No, No},
		"an account without tokens": {func(_ *Settings, f *ClusterFacts) {
			f.account = &corev1.ServiceAccount{AutomountServiceAccountToken: new(false)}
		}, No, Yes},
		"the lease of a former leader": {func(s *Settings, f *ClusterFacts) {
			s.LeaderElection, s.deployed.Options.Election.Enabled, f.now = false, false, time.Now()
			f.Lease.Spec = coordinationv1.LeaseSpec{HolderIdentity: new("old"), RenewTime: &metav1.MicroTime{Time: f.now.Add(-time.Hour)}}
		}, Yes, Yes},
		"probes of another container": {func(s *Settings, f *ClusterFacts) {
			s.Port = ""
			f.Pod.Spec.Containers = append(f.Pod.Spec.Containers, corev1.Container{Name: "livenessprobe", Ports: []corev1.ContainerPort{{ContainerPort: 8080}}})
		}, Yes, Yes},
		"pods cannot be read":            {func(s *Settings, _ *ClusterFacts) { s.deployed.PodsErr = errors.New("no right") }, Undecided, Yes},
		"nodes cannot be read":           {func(s *Settings, f *ClusterFacts) { s.Topology, f.NodesErr = true, errors.New("no right") }, Undecided, Yes},
		"no right to read the CSIDriver": {func(_ *Settings, f *ClusterFacts) { f.CSIDriverErr = refused }, Yes, Yes},
		"no right to read the CSIDriver, which may ask for capacity": {func(s *Settings, f *ClusterFacts) {
			s.Capacity, f.CSIDriver, f.CSIDriverErr = false, nil, refused
			f.Classes[0].VolumeBindingMode = new(storagev1.VolumeBindingWaitForFirstConsumer)
		}, Undecided, Yes},
		"no right to read the lease": {func(_ *Settings, f *ClusterFacts) { f.LeaseErr = refused }, Undecided, Yes},
		"no right to read the lease of a node": {func(s *Settings, f *ClusterFacts) {
			s.Node, s.NodeImmediate, s.LeaderElection, f.LeaseErr = true, true, false, refused
			s.deployed.Options.Election.Enabled = false
		}, Yes, Yes},
		"no right to read the pod": {func(s *Settings, f *ClusterFacts) { s.Sidecar, f.PodErr = nil, refused }, Undecided, Yes},
		"no right to read the pod of the running sidecar": {func(s *Settings, f *ClusterFacts) {
			s.Sidecar, s.LeaderElection, s.inSidecarContainer, f.PodErr = nil, false, true, refused
		}, Yes, Yes},
		"no answer about the pod of the running sidecar": {func(s *Settings, f *ClusterFacts) {
			s.Sidecar, s.LeaderElection, s.inSidecarContainer, f.PodErr = nil, false, true, errors.New("away")
		}, Undecided, Yes},
		"no answer about the CSIDriver": {func(_ *Settings, f *ClusterFacts) { f.CSIDriverErr = errors.New("away") }, Undecided, Yes},
		"no answer about the lease":     {func(_ *Settings, f *ClusterFacts) { f.LeaseErr = errors.New("away") }, Undecided, Yes},
		"no answer about the pod":       {func(s *Settings, f *ClusterFacts) { s.Sidecar, f.PodErr = nil, errors.New("away") }, Undecided, Yes},
		"capacity cannot be read": {func(s *Settings, f *ClusterFacts) {
			s.Capacity, f.capacityErr = false, errors.New("no right")
			f.Classes[0].VolumeBindingMode = new(storagev1.VolumeBindingWaitForFirstConsumer)
		}, Undecided, Yes},
		"a class of the in-tree plugin": {func(s *Settings, f *ClusterFacts) {
			s.Driver, f.Classes[0].Provisioner = "ebs.csi.aws.com", "kubernetes.io/aws-ebs"
		}, Yes, Yes},
		"a ready standby beside a leader that is not": {func(s *Settings, f *ClusterFacts) {
			leader := f.Pod.DeepCopy()
			leader.Name, leader.Status.ContainerStatuses[0].Ready = "leader", false
			leader.Status.ContainerStatuses[0].State.Running = &corev1.ContainerStateRunning{}
			s.deployed.Pods, f.Lease.Spec.HolderIdentity = append(s.deployed.Pods, leader), new("leader")
		}, Undecided, Yes},
		"nobody leads":                            {func(_ *Settings, f *ClusterFacts) { f.now = time.Now() }, No, Yes},
		"nobody leads, and the election is new":   {func(s *Settings, f *ClusterFacts) { s.argsOverridden, f.now = true, time.Now() }, Yes, Yes},
		"nobody leads beside the running sidecar": {func(s *Settings, _ *ClusterFacts) { s.Sidecar, s.deployed, s.inSidecarContainer = nil, nil, true }, No, Yes},
		"a new port with hostNetwork":             {func(s *Settings, f *ClusterFacts) { s.argsOverridden, f.Pod.Spec.HostNetwork = true, true }, Undecided, Yes},
		"a new port in the arguments of another container": {func(s *Settings, f *ClusterFacts) {
			s.argsOverridden = true
			f.Pod.Spec.Containers = append(f.Pod.Spec.Containers, corev1.Container{Name: "d", Args: []string{"--metricsport", "8080"}})
		}, Undecided, Yes},
		"a socket below another name of /run": {func(s *Settings, _ *ClusterFacts) {
			s.socket, s.Sidecar.Container.VolumeMounts = "unix:///var/run/csi/socket", []corev1.VolumeMount{{MountPath: "/run/csi/"}}
		}, Yes, Yes},
	} {
		s, f := healthyWorkload()
		tc.change(&s, &f)
		var r Report
		r.Evaluate(s, f)
		if r.Works.Verdict != tc.works || r.CrashSafe.Verdict != tc.crashSafe {
			t.Errorf("%s: works %s; crash-safe %s; want %s and %s", name, r.Works, r.CrashSafe, tc.works, tc.crashSafe)
		}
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

// external-provisioner does not serve /readyz, so the probe would keep its pod from becoming ready.
func TestReadyzIsAdvisedOnlyForThisProgram(t *testing.T) {
	t.Parallel()
	for holder, want := range map[string]bool{"": false, "p": false, "other_0123456789abcdef": false, "p_0123456789abcdef": true} {
		s, f := healthyWorkload()
		s.Sidecar.Container.ReadinessProbe, f.Lease.Spec.HolderIdentity = nil, &holder
		var r Report
		r.Evaluate(s, f)
		if got := slices.ContainsFunc(r.Checks, func(c Check) bool { return strings.Contains(c.Message, "/readyz") }); got != want {
			t.Errorf("holder %q: advised is %t, want %t", holder, got, want)
		}
	}
}

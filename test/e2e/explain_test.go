package e2e

import (
	"context"
	"slices"
	"strings"
	"testing"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/testing/protocmp"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/deploy"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// Names of claims.
const (
	explainedClaim = "explained"
	sourceClaim    = "source-claim"
)

// explainCase is a claim that is explained before the sidecar starts, and the expected explanation.
type explainCase struct {
	driver memdriver.Config
	args   []string
	// node is NODE_NAME without its prefix, the namespace; "" for none.
	node string
	// withSource: sourceClaim exists and is bound.
	withSource bool
	// prepare creates the claim and waits for the controllers of Kubernetes.
	prepare func(s *environment)
	want    string
	// cause is contained in the cause of the explanation.
	cause string
	// socketOnly: the explanation depends on calls to the driver; --driver and --capabilities are not enough.
	socketOnly bool
}

var explainCases = map[string]explainCase{
	"a plain claim": {want: "create", prepare: func(s *environment) {
		s.createExplainedClaim(fixture.Claim(explainedClaim).Size("3Gi").Modes(corev1.ReadWriteMany).Class(s.Class(s.t, fixture.Class("c").MountOptions("noatime").
			Parameters(map[string]string{"type": "ssd", "csi.storage.k8s.io/fstype": "xfs"}))))
	}},
	"a claim with names and metadata": {
		want: "create", args: []string{"--volume-name-prefix=disk", "--volume-name-uuid-length=10", "--extra-create-metadata", "--default-fstype=ext4"},
		prepare: func(s *environment) {
			s.createExplainedClaim(fixture.Claim(explainedClaim).Class(s.Class(s.t, fixture.Class("c"))))
		},
	},
	"late binding without a node": {want: "nothing", cause: "first pod", prepare: func(s *environment) {
		s.Claim(s.t, fixture.Claim(explainedClaim).Class(s.Class(s.t, fixture.Class("late").WaitForFirstConsumer())))
		s.Event(s.t, explainedClaim, "WaitForFirstConsumer")
	}},
	"a restore": {want: "create", withSource: true, prepare: func(s *environment) {
		s.createSnapshot("snap", sourceClaim)
		s.createExplainedClaim(fixture.Claim(explainedClaim).Class(s.Class(s.t, fixture.Class("c"))).FromSnapshot("snap"))
	}},
	"a clone": {want: "create", withSource: true, prepare: func(s *environment) {
		s.createExplainedClaim(fixture.Claim(explainedClaim).Class(s.Class(s.t, fixture.Class("c"))).FromClaim(sourceClaim))
	}},
	"a clone of a missing claim": {want: "refuse", cause: "not found", prepare: func(s *environment) {
		s.createExplainedClaim(fixture.Claim(explainedClaim).Class(s.Class(s.t, fixture.Class("c"))).FromClaim("nothing"))
	}},
	"the class of another driver": {want: "nothing", cause: "other.example.com", prepare: func(s *environment) {
		s.createExplainedClaim(fixture.Claim(explainedClaim).Class(s.createForeignClass("other.example.com")))
	}},
	"a selector": {want: "refuse", cause: "selector", prepare: func(s *environment) {
		s.createExplainedClaim(fixture.Claim(explainedClaim).Class(s.Class(s.t, fixture.Class("c"))).Selector("a", "b"))
	}},
	"a VolumeAttributesClass": {want: "create", prepare: func(s *environment) {
		s.Cluster.Require(s.t, cluster.AttributesClasses)
		name := "gold-" + s.Namespace
		cluster.Create(s.t, s.Client.StorageV1().VolumeAttributesClasses().Create, &storagev1.VolumeAttributesClass{
			Name: name, DriverName: s.Driver.Name(), Parameters: map[string]string{"iops": "100"},
		})
		s.createExplainedClaim(fixture.Claim(explainedClaim).Class(s.Class(s.t, fixture.Class("c"))).AttributesClass(name))
	}},
	"secrets": {want: "create", prepare: func(s *environment) {
		cluster.Create(s.t, s.Client.CoreV1().Secrets(s.Namespace).Create, fixture.Secret(s.Namespace, "of-"+explainedClaim, map[string]string{"password": secretValue}))
		s.createExplainedClaim(fixture.Claim(explainedClaim).Class(s.Class(s.t, fixture.Class("c").
			Parameter(wellknown.ParamSecretName, "of-${pvc.name}").Parameter(wellknown.ParamSecretNamespace, "${pvc.namespace}"))))
	}},
	"an in-tree class": {want: "create", driver: memdriver.Config{Name: "ebs.csi.aws.com"}, prepare: func(s *environment) {
		s.createExplainedClaim(fixture.Claim(explainedClaim).Class(s.createForeignClass("kubernetes.io/aws-ebs")))
	}},
	"topology with a selected node": {
		want: "create", driver: memdriver.Config{Topology: map[string]string{zoneKey: "a"}},
		prepare: func(s *environment) {
			s.createZones("a", "b", "c")
			s.createExplainedClaim(fixture.Claim(explainedClaim).Class(s.Class(s.t, fixture.Class("late").WaitForFirstConsumer())).SelectedNode(s.Namespace + "-b"))
		},
	},
	"topology with immediate binding": {
		want: "create", driver: memdriver.Config{Topology: map[string]string{zoneKey: "a"}},
		prepare: func(s *environment) {
			s.createZones("a", "b", "c")
			s.createExplainedClaim(fixture.Claim(explainedClaim).Class(s.Class(s.t, fixture.Class("c"))))
		},
	},
	"a deleted selected node": {
		want: "refuse", cause: "gone", driver: memdriver.Config{Topology: map[string]string{zoneKey: "a"}},
		prepare: func(s *environment) {
			s.createExplainedClaim(fixture.Claim(explainedClaim).Class(s.Class(s.t, fixture.Class("late").WaitForFirstConsumer())).SelectedNode(s.Namespace + "-gone"))
		},
	},
	"node deployment, any node's": {
		want: "contend", driver: memdriver.Config{Topology: map[string]string{zoneKey: "a"}}, node: "a",
		args: []string{"--node-deployment", "--node-deployment-base-delay=1ms"},
		prepare: func(s *environment) {
			s.createZones("a")
			s.createExplainedClaim(fixture.Claim(explainedClaim).Class(s.Class(s.t, fixture.Class("c"))))
		},
	},
	"node deployment, without capacity": {
		want: "nothing", cause: "less than", driver: memdriver.Config{Topology: map[string]string{zoneKey: "a"}, CapacityBytes: 1 << 20}, node: "a",
		args: []string{"--node-deployment", "--node-deployment-base-delay=1ms"}, socketOnly: true,
		prepare: func(s *environment) {
			s.createZones("a")
			s.createExplainedClaim(fixture.Claim(explainedClaim).Class(s.Class(s.t, fixture.Class("c"))))
		},
	},
	"node deployment, another node's": {
		want: "nothing", cause: "selected node", driver: memdriver.Config{Topology: map[string]string{zoneKey: "a"}}, node: "a",
		args: []string{"--node-deployment"},
		prepare: func(s *environment) {
			s.createZones("a", "b")
			s.createExplainedClaim(fixture.Claim(explainedClaim).Class(s.Class(s.t, fixture.Class("late").WaitForFirstConsumer())).SelectedNode(s.Namespace + "-b"))
		},
	},
}

const secretValue = "secret-do-not-print"

// After the explanation the sidecar does what was explained: it sends the same request, or records the same cause as an event.
// Explain needs no rights to write or to read secrets, and calls the driver only for its identity, capabilities and capacity.
func TestExplainMatchesTheRequest(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "it starts the command and a sidecar for each of its many cases")
	for name, tc := range explainCases {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, o := newExplainEnvironment(t, tc)
			tc.prepare(s)
			before := len(s.Driver.Calls())
			e := s.explain(o, "--csi-address="+s.Driver.Socket(), explainedClaim)
			if e.Answer != tc.want || !strings.Contains(e.Cause, tc.cause) {
				t.Fatalf("answer %q because of %q, want %q because of %q", e.Answer, e.Cause, tc.want, tc.cause)
			}
			for _, call := range s.Driver.Calls()[before:] {
				if !slices.Contains([]string{"Probe", "GetPluginInfo", "GetPluginCapabilities", "ControllerGetCapabilities", "NodeGetInfo", "GetCapacity"}, call.Method) {
					t.Errorf("the driver was called: %s", call)
				}
			}
			without := s.explain(o, "--driver="+s.Driver.Name(), "--capabilities="+strings.Join(e.Driver.Capabilities, ","), s.Namespace+"/"+explainedClaim)
			if diff := cmp.Diff(e.text, without.text); (diff != "") != tc.socketOnly {
				t.Errorf("with and without a socket (-with +without):\n%s", diff)
			}
			if strings.Contains(e.text, secretValue) {
				t.Error("a secret is shown")
			}
			sidecar.Start(t, o)
			s.checkOutcome(e)
		})
	}
}

// newExplainEnvironment creates an environment for the case, with its sourceClaim, and returns the options of the sidecar, which
// does not run yet.
func newExplainEnvironment(t *testing.T, tc explainCase) (*environment, sidecar.Options) {
	t.Helper()
	s := &environment{t: t}
	s.World = sidecar.NewWorld(t, cluster.Shared(t), tc.driver)
	o := s.Options(tc.args...)
	if tc.node != "" {
		o.Env = append(o.Env, "NODE_NAME="+s.Namespace+"-"+tc.node)
	}
	if tc.withSource {
		first := sidecar.Start(t, o)
		s.Claim(t, fixture.Claim(sourceClaim).Class(s.Class(t, fixture.Class("origin"))))
		s.Bound(t, sourceClaim)
		first.Terminate()
		first.Exits(t, shortTimeout)
	}
	return s, o
}

// checkOutcome waits until the sidecar has acted on the claim and compares that with the explanation.
func (s *environment) checkOutcome(e explanation) {
	s.t.Helper()
	switch e.Answer {
	case "create", "contend":
		call := s.waitForCreate(e.PersistentVolume.Name)
		want := call.Create()
		want.Secrets = nil
		got := &csi.CreateVolumeRequest{}
		if err := protojson.Unmarshal(e.Call.Request, got); err != nil {
			s.t.Fatal(err)
		}
		if diff := cmp.Diff(want, got, protocmp.Transform()); diff != "" {
			s.t.Errorf("request (-called +explained):\n%s", diff)
		}
		if (len(call.SecretKeys) > 0) != (e.Call.Secret != nil) {
			s.t.Errorf("secrets in the call: %q, explained: %v", call.SecretKeys, e.Call.Secret)
		}
		return
	case "refuse":
		await.Eventually(s.t, "the claim has an event with the cause", func(ctx context.Context) (bool, error) {
			list, err := s.Client.CoreV1().Events(s.Namespace).List(ctx, metav1.ListOptions{})
			if err != nil {
				return false, err
			}
			return slices.ContainsFunc(list.Items, func(event corev1.Event) bool {
				return event.InvolvedObject.Name == explainedClaim && event.Reason == "ProvisioningFailed" && event.Message == e.Cause
			}), nil
		})
	case "nothing":
		// When a later claim is provisioned, the sidecar has seen this one.
		s.provisionAnother()
	}
	uid := must[*corev1.PersistentVolumeClaim](s.t)(s.Client.CoreV1().PersistentVolumeClaims(s.Namespace).Get(s.t.Context(), explainedClaim, metav1.GetOptions{})).UID
	for _, call := range s.Driver.Calls("CreateVolume") {
		if strings.Contains(call.Key, string(uid)) {
			s.t.Errorf("the driver was called: %s", call)
		}
	}
}

func TestExplainDeletion(t *testing.T) {
	t.Parallel()
	s, o := newExplainEnvironment(t, explainCase{withSource: true})
	_, pv := s.Bound(t, sourceClaim)
	socket := "--csi-address=" + s.Driver.Socket()
	if e := s.explain(o, socket, "--pv="+pv.Name); e.Answer != "nothing" || !strings.Contains(e.Cause, "Bound") {
		t.Errorf("answer %q because of %q for a bound volume", e.Answer, e.Cause)
	}
	s.DeleteClaim(t, sourceClaim)
	await.Eventually(t, "the PersistentVolume is released", func(ctx context.Context) (bool, error) {
		live, err := s.Client.CoreV1().PersistentVolumes().Get(ctx, pv.Name, metav1.GetOptions{})
		return err == nil && live.Status.Phase == corev1.VolumeReleased, err
	})
	e := s.explain(o, socket, "pv/"+pv.Name)
	got := &csi.DeleteVolumeRequest{}
	if e.Answer != "delete" || protojson.Unmarshal(e.Call.Request, got) != nil {
		t.Fatalf("answer %s", e.text)
	}
	if calls := s.Driver.Calls("DeleteVolume"); len(calls) > 0 {
		t.Fatalf("calls %v", calls)
	}
	sidecar.Start(t, o)
	s.Empty(t)
	if diff := cmp.Diff(s.Driver.Calls("DeleteVolume")[0].Delete(), got, protocmp.Transform()); diff != "" {
		t.Errorf("request (-called +explained):\n%s", diff)
	}
}

// Explain reports a missing right instead of a missing object, and ignores rights that the claim does not need.
func TestExplainReportsMissingRights(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "it runs the command many times")
	for name, tc := range map[string]struct {
		drop func(deploy.Right) bool
		want string // "" for an answer
	}{
		"list of classes":  {func(r deploy.Right) bool { return r.Resource == "storageclasses" }, "grant the service account the verbs list and watch on storageclasses.storage.k8s.io"},
		"list of volumes":  {func(r deploy.Right) bool { return r.Resource == "persistentvolumes" && r.Verb != "get" }, "persistentvolumes"},
		"get of snapshots": {func(r deploy.Right) bool { return r.Resource == "volumesnapshots" }, `cannot get resource "volumesnapshots"`},
		"list of nodes":    {func(r deploy.Right) bool { return r.Resource == "nodes" }, ""},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, o := newExplainEnvironment(t, explainCase{})
			s.createExplainedClaim(fixture.Claim(explainedClaim).Class(s.Class(t, fixture.Class("c"))).FromSnapshot("snap"))
			left, dropped := shippedRights(t, explainRights).without(tc.drop)
			if dropped == 0 {
				t.Fatal("no right was removed")
			}
			o.Kubeconfig = createLimitedAccount(t, s.World, left)
			code, stdout, stderr := runCommand(t, o, "explain", "--csi-address="+s.Driver.Socket(), explainedClaim)
			if tc.want == "" {
				if code != 0 {
					t.Errorf("exit code %d: %s", code, stderr)
				}
				return
			}
			if code != 1 || stdout != "" || !strings.Contains(stderr, tc.want) {
				t.Errorf("exit code %d, stdout %q, stderr %q, want 1 and %q", code, stdout, stderr, tc.want)
			}
		})
	}
}

func TestExplainMissingObject(t *testing.T) {
	t.Parallel()
	s, o := newExplainEnvironment(t, explainCase{})
	for _, args := range [][]string{{"nosuch"}, {"--pv=nosuch"}} {
		code, stdout, stderr := runCommand(t, o, "explain", append(args, "--csi-address="+s.Driver.Socket())...)
		if code != 1 || stdout != "" || !strings.Contains(stderr, "not found") {
			t.Errorf("%q: exit code %d, stdout %q, stderr %q", args, code, stdout, stderr)
		}
	}
}

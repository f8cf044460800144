package e2e

import (
	"context"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// feature is a feature with its RBAC manifests, the configuration that enables it, and a test that uses all of it.
type feature struct {
	manifests []string
	driver    memdriver.Config
	args      []string
	// env returns environment variables and creates the objects that they refer to. It is called before the sidecar starts.
	env func(*testing.T, *sidecar.World) []string
	use func(*environment)
}

// nodeCleanupTimer is what the tests of the node cleanup wait for.
const nodeCleanupTimer = "the minute between two rounds of the node cleanup"

const zoneKey = "topology.mem.csi/zone"

var (
	baseRights = "rbac-base.yaml"
	election   = []string{"--leader-election", "--leader-election-lease-duration=2m", "--leader-election-renew-deadline=1m", "--leader-election-retry-period=1s"}
	publishing = []string{"--enable-capacity", "--capacity-poll-interval=1s", "--kube-api-capacity-qps=1000", "--kube-api-capacity-burst=1000"}
)

func nodeEnvironment(_ *testing.T, w *sidecar.World) []string {
	return []string{"NODE_NAME=" + w.Namespace, "POD_NAME=a", "NAMESPACE=" + w.Namespace}
}

// features are the features by name.
var features = map[string]feature{
	"base": {
		manifests: []string{baseRights},
		driver:    memdriver.Config{Capabilities: []memdriver.Capability{memdriver.CreateDelete, memdriver.Clone}},
		use: func(s *environment) {
			class := s.Class(s.t, fixture.Class("c"))
			s.Driver.Add(memdriver.Fail("CreateVolume", codes.Internal, 3)) // Repeated events are written with PATCH.
			s.Claim(s.t, fixture.Claim("data").Class(class))
			s.Bound(s.t, "data")
			s.Claim(s.t, fixture.Claim("clone").Class(class).FromClaim("data"))
			s.Bound(s.t, "clone")
			s.DeleteClaim(s.t, "data")
			s.DeleteClaim(s.t, "clone")
			s.Empty(s.t)
		},
	},
	"snapshots": {
		manifests: []string{baseRights, "rbac-snapshots.yaml"},
		driver:    memdriver.Config{Capabilities: []memdriver.Capability{memdriver.CreateDelete, memdriver.Snapshot}},
		args:      []string{"--snapshot-orphan-sweep-interval=200ms"},
		use: func(s *environment) {
			class := s.Class(s.t, fixture.Class("c"))
			s.Claim(s.t, fixture.Claim("data").Class(class))
			s.createSnapshot("left-behind", "data", wellknown.FinalizerSnapshotSource)
			s.createSnapshot("snapshot", "data")
			s.Claim(s.t, fixture.Claim("restored").Class(class).FromSnapshot("snapshot"))
			s.Bound(s.t, "restored")
			for _, name := range []string{"snapshot", "left-behind"} {
				await.Eventually(s.t, name+" has no finalizer", func(ctx context.Context) (bool, error) {
					live, err := s.snapshotClient().SnapshotV1().VolumeSnapshots(s.Namespace).Get(ctx, name, metav1.GetOptions{})
					return err == nil && len(live.Finalizers) == 0, err
				})
			}
		},
	},
	"topology": {
		manifests: []string{baseRights, "rbac-topology.yaml"},
		driver:    memdriver.Config{Capabilities: []memdriver.Capability{memdriver.CreateDelete}, Topology: map[string]string{zoneKey: "a"}},
		use: func(s *environment) {
			class := s.Class(s.t, fixture.Class("late").WaitForFirstConsumer())
			s.createNode(s.Namespace, map[string]string{zoneKey: "a"})
			s.Claim(s.t, fixture.Claim("data").Class(class).SelectedNode(s.Namespace))
			s.Bound(s.t, "data")
			s.Claim(s.t, fixture.Claim("unschedulable").Class(class).SelectedNode("gone-"+s.Namespace))
			s.waitForAnnotation("unschedulable", wellknown.AnnSelectedNode, false)
		},
	},
	"attachments": {
		manifests: []string{baseRights, "rbac-attachments.yaml"},
		driver:    memdriver.Config{Capabilities: []memdriver.Capability{memdriver.CreateDelete, memdriver.Publish}},
		use: func(s *environment) {
			s.Claim(s.t, fixture.Claim("data").Class(s.Class(s.t, fixture.Class("c"))))
			detach := s.attach("data")
			s.DeleteClaim(s.t, "data")
			s.waitForLog("is still attached to node")
			detach()
			s.Empty(s.t)
		},
	},
	"secrets": {
		manifests: []string{baseRights, "rbac-secrets.yaml"},
		driver:    memdriver.Config{Capabilities: []memdriver.Capability{memdriver.CreateDelete}},
		use: func(s *environment) {
			s.Claim(s.t, fixture.Claim("data").Class(s.createSecretClass()))
			s.Bound(s.t, "data")
			s.DeleteClaim(s.t, "data")
			s.Empty(s.t)
		},
	},
	"volumeattributesclasses": {
		manifests: []string{baseRights, "rbac-volumeattributesclasses.yaml"},
		driver:    memdriver.Config{Capabilities: []memdriver.Capability{memdriver.CreateDelete, memdriver.Modify}},
		use: func(s *environment) {
			s.Claim(s.t, fixture.Claim("data").Class(s.Class(s.t, fixture.Class("c"))).AttributesClass(s.createAttributesClass()))
			s.Bound(s.t, "data")
		},
	},
	"cross-namespace": {
		manifests: []string{baseRights, "rbac-snapshots.yaml", "rbac-cross-namespace.yaml"},
		driver:    memdriver.Config{Capabilities: []memdriver.Capability{memdriver.CreateDelete, memdriver.Snapshot}},
		args:      []string{"--feature-gates=CrossNamespaceVolumeDataSource=true"},
		use: func(s *environment) {
			claim := s.restoreInOtherNamespace()
			await.Eventually(s.t, "the claim of the other namespace is bound", func(ctx context.Context) (bool, error) {
				live, err := s.Client.CoreV1().PersistentVolumeClaims(claim.Namespace).Get(ctx, claim.Name, metav1.GetOptions{})
				return err == nil && live.Status.Phase == corev1.ClaimBound, err
			})
		},
	},
	"leader election": {
		manifests: []string{baseRights, "rbac-leader-election.yaml"},
		driver:    memdriver.Config{Capabilities: []memdriver.Capability{memdriver.CreateDelete}},
		args:      election,
		env:       func(*testing.T, *sidecar.World) []string { return []string{"POD_NAME=first"} },
		use: func(s *environment) {
			class := s.Class(s.t, fixture.Class("c"))
			s.waitForLog("Successfully acquired lease")
			s.start("POD_NAME=second").MustBeReady(s.t)
			stopCleanly(s.t, s.sidecar)
			s.Claim(s.t, fixture.Claim("data").Class(class))
			s.Bound(s.t, "data")
			waitForHolder(s.t, s.World, "second")
		},
	},
	"capacity": {
		manifests: []string{baseRights, "rbac-topology.yaml", "rbac-capacity.yaml"},
		driver:    memdriver.Config{Capabilities: []memdriver.Capability{memdriver.CreateDelete, memdriver.Capacity}, Topology: map[string]string{zoneKey: "a"}, CapacityBytes: 1 << 30},
		args:      append([]string{"--capacity-ownerref-level=2"}, publishing...),
		env:       deploymentPodEnvironment,
		use: func(s *environment) {
			s.createNode(s.Namespace, map[string]string{zoneKey: "a"})
			class := s.Class(s.t, fixture.Class("late").WaitForFirstConsumer())
			objects := s.waitForCapacityObjects(1)
			if owner := objects[0].OwnerReferences; len(owner) != 1 || owner[0].Kind != "Deployment" {
				s.t.Errorf("owner %v, want the Deployment", owner)
			}
			s.Driver.Change(func(cfg *memdriver.Config) { cfg.CapacityBytes = 1 << 31 })
			await.Eventually(s.t, "the new capacity is published", func(context.Context) (bool, error) {
				return s.waitForCapacityObjects(1)[0].Capacity.Value() == 1<<31, nil
			})
			if err := s.Client.StorageV1().StorageClasses().Delete(s.t.Context(), class, metav1.DeleteOptions{}); err != nil {
				s.t.Fatal(err)
			}
			s.waitForCapacityObjects(0)
		},
	},
	"rebind": {
		manifests: []string{baseRights, "rbac-rebind.yaml"},
		driver:    memdriver.Config{Capabilities: []memdriver.Capability{memdriver.CreateDelete}},
		use: func(s *environment) {
			s.applyExample("rebind.yaml", strings.NewReplacer("csi.example.com", s.Driver.Name(), "example-", s.Namespace+"-"))
			for range 2 {
				s.Claim(s.t, fixture.Claim("data").Class(s.Namespace+"-rebind"))
				s.Bound(s.t, "data")
				s.removeClaims("data")
			}
			s.wantVolumeCount(1)
		},
	},
	"node deployment": {
		manifests: []string{baseRights, "rbac-capacity.yaml", "rbac-node-immediate.yaml"},
		driver:    memdriver.Config{Capabilities: []memdriver.Capability{memdriver.CreateDelete, memdriver.Capacity}, Topology: map[string]string{zoneKey: "a"}},
		args: append([]string{
			"--node-deployment", "--node-deployment-base-delay=100ms", "--node-deployment-max-delay=200ms", "--capacity-ownerref-level=0",
		}, publishing...),
		env: func(t *testing.T, w *sidecar.World) []string {
			return append(deploymentPodEnvironment(t, w), "NODE_NAME="+w.Namespace)
		},
		use: func(s *environment) {
			s.Class(s.t, fixture.Class("late").WaitForFirstConsumer())
			s.Claim(s.t, fixture.Claim("data").Class(s.Class(s.t, fixture.Class("c"))))
			s.Bound(s.t, "data")
			s.waitForCapacityObjects(1)
			s.DeleteClaim(s.t, "data")
			s.Empty(s.t)
		},
	},
	"node cleanup": {
		manifests: []string{baseRights, "rbac-leader-election.yaml", "rbac-node-cleanup.yaml"},
		driver:    memdriver.Config{Capabilities: []memdriver.Capability{memdriver.CreateDelete}, Topology: map[string]string{zoneKey: "a"}},
		args:      []string{"--node-deployment", "--node-deployment-cleanup"},
		env:       nodeEnvironment,
		use: func(s *environment) {
			s.createOrphans()
			// The cleanup reads nodes in its second round, after a minute.
			s.sidecar.Says(s.t, "/storage.k8s.io/v1/csinodes/driverless-"+s.Namespace, 2*time.Minute)
			s.sidecar.Says(s.t, "/api/v1/nodes?", time.Minute)
		},
	},
}

// createSecretClass creates a class with a secret, and the secret.
func (s *environment) createSecretClass() string {
	s.t.Helper()
	cluster.Create(s.t, s.Client.CoreV1().Secrets(s.Namespace).Create, fixture.Secret(s.Namespace, "secret", map[string]string{"password": "p"}))
	return s.Class(s.t, fixture.Class("c").
		Parameter(wellknown.ParamSecretName, "secret").Parameter(wellknown.ParamSecretNamespace, s.Namespace))
}

// createAttributesClass creates a VolumeAttributesClass and returns its name.
func (s *environment) createAttributesClass() string {
	s.t.Helper()
	s.Cluster.Require(s.t, cluster.AttributesClasses)
	classes := s.Client.StorageV1().VolumeAttributesClasses()
	cluster.Create(s.t, classes.Create, &storagev1.VolumeAttributesClass{
		Name: s.Namespace, DriverName: s.Driver.Name(), Parameters: map[string]string{"iops": "1"},
	})
	s.cleanUp(func(ctx context.Context) error { return classes.Delete(ctx, s.Namespace, metav1.DeleteOptions{}) })
	return s.Namespace
}

// restoreInOtherNamespace creates a claim in another namespace that restores a snapshot, with a ReferenceGrant.
func (s *environment) restoreInOtherNamespace() *corev1.PersistentVolumeClaim {
	s.t.Helper()
	class := s.Class(s.t, fixture.Class("c"))
	s.Claim(s.t, fixture.Claim("data").Class(class))
	s.createSnapshot("snapshot", "data")
	other := s.createNamespace()
	s.Cluster.Grant(s.t, s.Namespace, other)
	claim := fixture.Claim("restored").Namespace(other).Class(class).FromAbroad(wellknown.GroupSnapshot, wellknown.KindSnapshot, s.Namespace, "snapshot").Obj()
	return cluster.Create(s.t, s.Client.CoreV1().PersistentVolumeClaims(other).Create, claim)
}

// createOrphans creates a claim for a node without the driver, and a released PersistentVolume of a zone without nodes.
func (s *environment) createOrphans() {
	s.t.Helper()
	s.createNode("driverless-"+s.Namespace, nil)
	class := s.Class(s.t, fixture.Class("late").WaitForFirstConsumer())
	s.Claim(s.t, fixture.Claim("waiting").Class(class).SelectedNode("driverless-"+s.Namespace))
	pv := fixture.PV(s.Namespace).ProvisionedBy(s.Driver.Name()).Class(class).
		BoundTo(fixture.Claim("gone").Namespace(s.Namespace).UID("gone").Obj()).Obj()
	pv.Spec.NodeAffinity = &corev1.VolumeNodeAffinity{Required: &corev1.NodeSelector{NodeSelectorTerms: []corev1.NodeSelectorTerm{{
		MatchExpressions: []corev1.NodeSelectorRequirement{{Key: zoneKey, Operator: corev1.NodeSelectorOpIn, Values: []string{"gone"}}},
	}}}}
	s.createPV(pv)
}

// createPV creates a PersistentVolume, and removes it with its finalizers when the test ends.
func (s *environment) createPV(pv *corev1.PersistentVolume) {
	s.t.Helper()
	pvs := s.Client.CoreV1().PersistentVolumes()
	cluster.Create(s.t, pvs.Create, pv)
	s.cleanUp(func(ctx context.Context) error {
		live, err := pvs.Get(ctx, pv.Name, metav1.GetOptions{})
		if err != nil {
			return err
		}
		live.Finalizers = nil
		if _, err := pvs.Update(ctx, live, metav1.UpdateOptions{}); err != nil {
			return err
		}
		return pvs.Delete(ctx, pv.Name, metav1.DeleteOptions{})
	})
}

// plain removes the escapes of quotes in a log.
func plain(log string) string { return strings.ReplaceAll(log, `\"`, `"`) }

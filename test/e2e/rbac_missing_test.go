package e2e

import (
	"context"
	"net/http"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// missingRights has a test for each shipped right, in which the sidecar lacks it. The keys describe the effect.
var missingRights = map[string]missingRight{
	"without persistentvolumes nothing works": {
		feature: "base", resource: "persistentvolumes", check: unreadyWithout("persistentvolumes"),
		wantLog: "grant the service account the verbs list and watch on persistentvolumes",
	},
	"without persistentvolumeclaims nothing works": {
		feature: "base", resource: "persistentvolumeclaims", check: unreadyWithout("persistentvolumeclaims"),
		wantLog: "grant the service account the verbs list and watch on persistentvolumeclaims",
	},
	"without storageclasses nothing works": {
		feature: "base", resource: "storageclasses", check: unreadyWithout("storageclasses"),
		wantLog: "grant the service account the verbs list and watch on storageclasses.storage.k8s.io",
	},
	"without create on persistentvolumes volumes are not saved": {
		feature: "base", resource: "persistentvolumes", verbs: "create",
		check: func(s *environment) {
			s.mustFail("data", fixture.Claim("data").Class(s.defaultClass()), "cannot be saved")
		},
		wantLog: `cannot create resource "persistentvolumes"`,
	},
	"without get on persistentvolumes nothing is cloned": {
		feature: "base", resource: "persistentvolumes", verbs: "get",
		check: func(s *environment) {
			s.mustProvision("data")
			s.mustFail("clone", fixture.Claim("clone").Class(s.defaultClass()).FromClaim("data"), "persistentvolumes")
		},
		wantLog: `cannot get resource "persistentvolumes"`,
	},
	"without delete on persistentvolumes they stay": {
		feature: "base", resource: "persistentvolumes", verbs: "delete", check: keepsPV,
		wantLog: `cannot delete resource "persistentvolumes"`,
	},
	"without patch on persistentvolumes they have no finalizer": {
		feature: "base", resource: "persistentvolumes", verbs: "patch", check: createsPVWithoutFinalizer,
		wantLog: `add the rule {apiGroups: [""], resources: [persistentvolumes], verbs: [patch]}`,
	},
	"without update on claims nothing is cloned": {
		feature: "base", resource: "persistentvolumeclaims", verbs: "update",
		check: func(s *environment) {
			s.mustProvision("data")
			s.mustFail("clone", fixture.Claim("clone").Class(s.defaultClass()).FromClaim("data"), "cannot update")
		},
		wantLog: `cannot update resource "persistentvolumeclaims"`,
	},
	"without get on claims nothing is cloned": {
		feature: "base", resource: "persistentvolumeclaims", verbs: "get",
		check: func(s *environment) {
			s.mustProvision("data")
			s.mustFail("clone", fixture.Claim("clone").Class(s.defaultClass()).FromClaim("data"), "cannot get")
		},
		wantLog: `cannot get resource "persistentvolumeclaims"`,
	},
	"without create on events none are recorded": {
		feature: "base", resource: "events", verbs: "create",
		check:   func(s *environment) { s.mustProvision("data") },
		wantLog: `cannot create resource "events"`,
	},
	"without patch on events repetitions are not counted": {
		feature: "base", resource: "events", verbs: "patch",
		check: func(s *environment) {
			s.Driver.Add(memdriver.Fail("CreateVolume", codes.Internal, 3))
			s.mustProvision("data")
		},
		wantLog: `cannot patch resource "events"`,
	},
	"without get on volumesnapshots nothing is restored": {
		feature: "snapshots", resource: "volumesnapshots", verbs: "get", check: cannotRestore,
		wantLog: `cannot get resource "volumesnapshots"`,
	},
	"without volumesnapshotcontents nothing is restored": {
		feature: "snapshots", resource: "volumesnapshotcontents", check: cannotRestore,
		wantLog: `cannot get resource "volumesnapshotcontents"`,
	},
	"without update on volumesnapshots restores are not protected": {
		feature: "snapshots", resource: "volumesnapshots", verbs: "update", check: canRestore,
		wantLog: "grant update on volumesnapshots.snapshot.storage.k8s.io",
	},
	"without list on volumesnapshots orphaned finalizers stay": {
		feature: "snapshots", resource: "volumesnapshots", verbs: "list", check: canRestore,
		wantLog: "grant the verbs list and update on volumesnapshots.snapshot.storage.k8s.io",
	},
	"without nodes nothing works with topology": {
		feature: "topology", resource: "nodes", check: unreadyWithout("nodes"), wantLog: `resource "nodes"`, short: true,
	},
	"without csinodes nothing works with topology": {
		feature: "topology", resource: "csinodes", check: unreadyWithout("csinodes"), wantLog: `resource "csinodes"`,
	},
	"without get on csinodes a deleted node cannot be recognized": {
		feature: "topology", resource: "csinodes", verbs: "get", check: cannotReadNode, wantLog: `cannot get resource "csinodes"`,
	},
	"without get on nodes a deleted node cannot be recognized": {
		feature: "topology", resource: "nodes", verbs: "get",
		check: func(s *environment) {
			// The Node is read only if the CSINode exists.
			csiNode := fixture.CSINode("gone-"+s.Namespace, s.Driver.Name(), map[string]string{zoneKey: "a"})
			cluster.Create(s.t, s.Client.StorageV1().CSINodes().Create, csiNode)
			s.cleanUp(func(ctx context.Context) error {
				return s.Client.StorageV1().CSINodes().Delete(ctx, csiNode.Name, metav1.DeleteOptions{})
			})
			cannotReadNode(s)
		},
		wantLog: `cannot get resource "nodes"`, short: true,
	},
	"without volumeattachments nothing works with drivers that attach": {
		feature: "attachments", resource: "volumeattachments", check: unreadyWithout("volumeattachments"),
		wantLog: "grant the service account the verbs list and watch on volumeattachments.storage.k8s.io",
	},
	"without secrets classes with secrets do not work": {
		feature: "secrets", resource: "secrets",
		check: func(s *environment) {
			s.mustFail("data", fixture.Claim("data").Class(s.createSecretClass()), "secret")
			s.mustProvision("other")
		},
		wantLog: `cannot get resource "secrets"`,
	},
	"without volumeattributesclasses claims that name one do not work": {
		feature: "volumeattributesclasses", resource: "volumeattributesclasses",
		check: func(s *environment) {
			s.mustFail("data", fixture.Claim("data").Class(s.defaultClass()).AttributesClass(s.createAttributesClass()), "volumeattributesclasses")
			s.mustProvision("other")
		},
		wantLog: `cannot get resource "volumeattributesclasses"`,
	},
	"without namespaces a claim that is created again waits": {
		feature: "rebind", resource: "namespaces",
		check: func(s *environment) {
			class := s.Class(s.t, rebindingClass("true"))
			s.releaseNew("data", class)
			s.mustFail("data", fixture.Claim("data").Class(class), "get namespaces")
			s.wantVolumeCount(1)
		},
		wantLog: `cannot get resource "namespaces"`,
	},
	"without referencegrants sources in other namespaces do not work": {
		feature: "cross-namespace", resource: "referencegrants",
		check: func(s *environment) {
			claim := s.restoreInOtherNamespace()
			await.Eventually(s.t, "the claim has an event about the grants", func(ctx context.Context) (bool, error) {
				list, err := s.Client.CoreV1().Events(claim.Namespace).List(ctx, metav1.ListOptions{})
				if err != nil {
					return false, err
				}
				for _, event := range list.Items {
					if event.Reason == "ProvisioningFailed" && strings.Contains(event.Message, "ReferenceGrants") {
						return true, nil
					}
				}
				return false, nil
			})
		},
		wantLog: "grant the service account the verbs list and watch on referencegrants.gateway.networking.k8s.io",
	},
	"without leases operations are not recorded": {
		feature: "base", resource: "leases", check: func(s *environment) { s.mustProvision("data") }, wantLog: "Operations cannot be recorded",
	},
	"without update on leases operations are not recorded": {
		feature: "base", resource: "leases", verbs: "update", check: func(s *environment) { s.mustProvision("data") }, wantLog: `resources: [leases], verbs: [update]`,
	},
	"without list on leases operations are found one by one": {
		feature: "base", resource: "leases", verbs: "list", args: []string{"-v=2"}, check: func(s *environment) { s.mustProvision("data") },
		wantLog: "Cannot list the Leases of operations, reading them by name",
	},
	"without leases there is no leader": {
		feature: "leader election", resource: "leases", check: doesNotLead, wantLog: "Access to the leader Lease is forbidden; add this RBAC rule",
	},
	"without create on leases there is no leader": {
		feature: "leader election", resource: "leases", verbs: "create", check: doesNotLead, wantLog: `cannot create resource "leases"`,
	},
	"without watch on leases leader changes take longer": {
		feature: "leader election", resource: "leases", verbs: "watch",
		check: func(s *environment) {
			s.mustProvision("data")
			s.sidecar = s.start("POD_NAME=second") // the first one may have become the leader before its watch was refused
		},
		wantLog: "Watching the leader Lease is forbidden",
	},
	"without csistoragecapacities claims are still served": {
		feature: "capacity", resource: "csistoragecapacities",
		check: func(s *environment) {
			s.createNode(s.Namespace, map[string]string{zoneKey: "a"})
			s.mustProvision("data")
		},
		wantLog: "grant the service account the verbs list and watch on csistoragecapacities.storage.k8s.io",
	},
	"without create on csistoragecapacities none are created": {
		feature: "capacity", resource: "csistoragecapacities", verbs: "create", check: enablePublishing,
		wantLog: `cannot create resource "csistoragecapacities"`,
	},
	"without update on csistoragecapacities they become outdated": {
		feature: "capacity", resource: "csistoragecapacities", verbs: "update",
		check: func(s *environment) {
			enablePublishing(s)
			s.waitForCapacityObjects(1)
			s.Driver.Change(func(cfg *memdriver.Config) { cfg.CapacityBytes = 1 << 31 })
		},
		wantLog: `cannot update resource "csistoragecapacities"`,
	},
	"without delete on csistoragecapacities they stay": {
		feature: "capacity", resource: "csistoragecapacities", verbs: "delete",
		check: func(s *environment) {
			enablePublishing(s)
			s.waitForCapacityObjects(1)
			if err := s.Client.StorageV1().StorageClasses().Delete(s.t.Context(), "c-"+s.Namespace, metav1.DeleteOptions{}); err != nil {
				s.t.Fatal(err)
			}
		},
		wantLog: `cannot delete resource "csistoragecapacities"`,
	},
	"without pods capacity has no owner": {
		feature: "capacity", resource: "pods", check: exitsWithError, wantLog: "grant the verb get on pods in namespace",
	},
	"without replicasets capacity has no owner at level 2": {
		feature: "capacity", resource: "replicasets", check: exitsWithError, wantLog: "grant the verb get on replicasets.apps in namespace",
	},
	"without csinodes nodes take claims after random delays": {
		feature: "node deployment", resource: "csinodes", check: func(s *environment) { s.mustProvision("data") },
		wantLog: "grant the service account the verbs list and watch on csinodes.storage.k8s.io",
	},
	"without list on leases those of deleted nodes stay": {
		feature: "node cleanup", resource: "leases", verbs: "list delete", check: func(*environment) {},
		wantLog: "Cannot delete the operation Leases of nodes that no longer exist",
	},
	// One test for both, because it takes a minute.
	"without nodes and csinodes there is no node cleanup": {
		feature: "node cleanup", resource: "nodes csinodes", check: waitForNodeCleanup,
		wantLog: "grant the service account the verbs get and list on nodes, and get on csinodes.storage.k8s.io",
	},
}

// mustProvision creates a claim and waits until it is bound.
func (s *environment) mustProvision(claim string) {
	s.t.Helper()
	if claim == "other" {
		s.className = s.Class(s.t, fixture.Class("other"))
	}
	s.Claim(s.t, fixture.Claim(claim).Class(s.defaultClass()))
	s.Bound(s.t, claim)
}

// handOver creates a claim, and waits until kube-controller-manager has handed it to the provisioner.
func (s *environment) handOver(claim string) {
	s.t.Helper()
	s.Claim(s.t, fixture.Claim(claim).Class(s.defaultClass()))
	s.waitForAnnotation(claim, wellknown.AnnStorageProvisioner, true)
}

// mustFail creates a claim and checks that it is not bound and has a ProvisioningFailed event that contains cause.
func (s *environment) mustFail(name string, claim *fixture.ClaimBuilder, cause string) {
	s.t.Helper()
	s.Claim(s.t, claim)
	await.Eventually(s.t, name+" has an event with "+cause, func(ctx context.Context) (bool, error) {
		list, err := s.Client.CoreV1().Events(s.Namespace).List(ctx, metav1.ListOptions{})
		if err != nil {
			return false, err
		}
		for _, event := range list.Items {
			if event.InvolvedObject.Name == name && event.Reason == "ProvisioningFailed" && strings.Contains(event.Message, cause) {
				return true, nil
			}
		}
		return false, nil
	})
	live, err := s.Client.CoreV1().PersistentVolumeClaims(s.Namespace).Get(s.t.Context(), name, metav1.GetOptions{})
	if err != nil || live.Spec.VolumeName != "" {
		s.t.Errorf("the claim is bound to %q, %v", live.Spec.VolumeName, err)
	}
}

// keepsPV checks that a volume is deleted once and its PersistentVolume remains.
func keepsPV(s *environment) {
	s.t.Helper()
	s.mustProvision("data")
	_, pv := s.Bound(s.t, "data")
	s.DeleteClaim(s.t, "data")
	if err := s.Driver.WaitVolumes(s.t.Context(), 0); err != nil {
		s.t.Fatal(err)
	}
	s.waitForLog("cannot remove its PersistentVolume")
	if _, err := s.Client.CoreV1().PersistentVolumes().Get(s.t.Context(), pv.Name, metav1.GetOptions{}); err != nil {
		s.t.Error(err)
	}
	if calls := s.Driver.Calls("DeleteVolume"); len(calls) != 1 {
		s.t.Errorf("%d calls of DeleteVolume, want one", len(calls))
	}
}

// createsPVWithoutFinalizer checks that a PersistentVolume has no finalizer of ours, and is deleted with its volume.
func createsPVWithoutFinalizer(s *environment) {
	s.t.Helper()
	s.mustProvision("data")
	if _, pv := s.Bound(s.t, "data"); slices.Contains(pv.Finalizers, wellknown.FinalizerPV) {
		s.t.Errorf("the PersistentVolume has the finalizers %v", pv.Finalizers)
	}
	s.DeleteClaim(s.t, "data")
	s.Empty(s.t)
}

func cannotRestore(s *environment) {
	s.t.Helper()
	s.mustProvision("data")
	s.createSnapshot("snapshot", "data")
	s.mustFail("restored", fixture.Claim("restored").Class(s.defaultClass()).FromSnapshot("snapshot"), "cannot get")
}

func canRestore(s *environment) {
	s.t.Helper()
	s.mustProvision("data")
	s.createSnapshot("snapshot", "data")
	s.Claim(s.t, fixture.Claim("restored").Class(s.defaultClass()).FromSnapshot("snapshot"))
	s.Bound(s.t, "restored")
}

// cannotReadNode checks that a claim for a deleted node fails because the node cannot be read.
func cannotReadNode(s *environment) {
	s.t.Helper()
	late := s.Class(s.t, fixture.Class("late").WaitForFirstConsumer())
	s.mustFail("data", fixture.Claim("data").Class(late).SelectedNode("gone-"+s.Namespace), "cannot get")
}

func doesNotLead(s *environment) {
	s.t.Helper()
	s.waitForLog("Attempting to acquire leader lease")
	s.waitForLog("Access to the leader Lease is forbidden; add this RBAC rule")
	s.handOver("data")
	wantStatus(s.t, s.sidecar, "/readyz", http.StatusServiceUnavailable)
	if strings.Contains(s.sidecar.Log(), `"Successfully acquired lease"`) {
		s.t.Error("the sidecar leads")
	}
	if calls := s.Driver.Calls("CreateVolume"); len(calls) > 0 {
		s.t.Errorf("calls %v", calls)
	}
}

// enablePublishing creates a node and a class, so that capacity is published for one segment.
func enablePublishing(s *environment) {
	s.t.Helper()
	s.createNode(s.Namespace, map[string]string{zoneKey: "a"})
	s.Class(s.t, fixture.Class("c").WaitForFirstConsumer())
}

// exitsWithError checks that the process exits with 1.
func exitsWithError(s *environment) {
	s.t.Helper()
	if code := s.sidecar.Exits(s.t, shortTimeout); code != 1 {
		s.t.Errorf("exit code %d, want 1", code)
	}
}

// waitForNodeCleanup waits until the node cleanup has failed to read nodes.
func waitForNodeCleanup(s *environment) {
	s.t.Helper()
	cluster.Long(s.t, nodeCleanupTimer)
	s.createOrphans()
	s.sidecar.Says(s.t, "Cannot read the nodes of some PVCs or volumes", 2*time.Minute)
}

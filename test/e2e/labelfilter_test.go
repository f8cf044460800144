package e2e

import (
	"context"
	"fmt"
	"hash/crc32"
	"maps"
	"net/http"
	"path"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/container-storage-interface/spec/lib/go/csi"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/topology"
	"github.com/csi-sidecars/external-provisioner/test/deploy"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

const (
	labelFilter = "--node-deployment-pv-label-filter"
	// selectorDropped is what a sidecar logs when it needs the PVs of other nodes.
	selectorDropped = "Watching the PersistentVolumes of all nodes"
	nodeNameKey     = "topology.mem.csi/node"
)

func groupOf(node string) string { return fmt.Sprintf("%02x", crc32.ChecksumIEEE([]byte(node))%256) }

func segmentOf(node string) map[string]string { return map[string]string{nodeNameKey: node} }

// twoNodes is a node deployment whose nodes a and b are in different groups. They share one driver, so
// that a test sees all calls and files.
type twoNodes struct {
	*environment
	a, b string
}

func withTwoNodes(t *testing.T, habits memdriver.Habits) twoNodes {
	t.Helper()
	s := twoNodes{environment: withFiles(t, habits)}
	s.a, s.b = s.Namespace+"-a", s.Namespace+"-b" // Names that differ only in these letters never share a group.
	s.createNode(s.a, segmentOf(s.a))
	s.createNode(s.b, segmentOf(s.b))
	return s
}

// nodeOptions gives the driver the segment, and returns the options for the node's sidecar.
func (s *environment) nodeOptions(node string, segment map[string]string, args ...string) sidecar.Options {
	s.Driver.Change(func(cfg *memdriver.Config) { cfg.Topology = segment })
	o := s.Options(append([]string{"--node-deployment", "--strict-topology", "--extra-create-metadata"}, args...)...)
	o.Env = append(o.Env, "NODE_NAME="+node, "POD_NAME=pod-"+groupOf(node))
	return o
}

func (s *environment) startWith(o sidecar.Options) {
	s.t.Helper()
	s.sidecar = sidecar.Start(s.t, o)
	s.sidecar.MustBeReady(s.t)
}

// startOn starts the sidecar of a node whose topology is its name.
func (s *environment) startOn(node string, args ...string) {
	s.t.Helper()
	s.startWith(s.nodeOptions(node, segmentOf(node), args...))
}

func (s *environment) fillOn(node, claim, class string) userData {
	s.t.Helper()
	s.Claim(s.t, fixture.Claim(claim).Class(class).SelectedNode(node))
	return s.fill(claim, 1)
}

// passByOn is passBy for the sidecar of a node.
func (s *environment) passByOn(node string) {
	s.t.Helper()
	name := fmt.Sprint("passer-by-", len(s.Driver.Calls()))
	s.deleteAndAwait(s.fillOn(node, name, s.Class(s.t, fixture.Class(name))))
}

// deleteAndAwait deletes the PVC, and waits until its PV is gone.
func (s *environment) deleteAndAwait(data userData) {
	s.t.Helper()
	s.DeleteClaim(s.t, data.pv.Spec.ClaimRef.Name)
	s.awaitVerdict(data.pv.Name, func(corev1.Event) bool { return false })
}

// setGroup changes the label node-group of a PV, or removes it if group is empty.
func (s *environment) setGroup(pv, group string) {
	s.t.Helper()
	s.changePV(pv, func(pv *corev1.PersistentVolume) {
		if delete(pv.Labels, wellknown.LabelNodeGroup); group != "" {
			metav1.SetMetaDataLabel(&pv.ObjectMeta, wellknown.LabelNodeGroup, group)
		}
	})
}

// createTwin creates a static PV with Retain for the volume of the data.
func (s *environment) createTwin(data userData) string {
	s.t.Helper()
	twin := fixture.PV("twin-" + s.Namespace).Driver(s.Driver.Name()).Handle(data.pv.Spec.CSI.VolumeHandle).
		Class("none").Policy(corev1.PersistentVolumeReclaimRetain).Obj()
	twin.Spec.NodeAffinity = data.pv.Spec.NodeAffinity
	s.createPV(twin)
	return twin.Name
}

func (s *environment) wantSelector() {
	s.t.Helper()
	expect(s.t, !strings.Contains(s.sidecar.Log(), selectorDropped), "a sidecar that still has its selector")
}

func TestLabelsOfNewPVs(t *testing.T) {
	t.Parallel()
	for length, tc := range map[int]struct{ managedBy, group string }{
		42: {"external-provisioner-" + strings.Repeat("n", 42), "02"},
		43: {"external-p-53f40b57-" + strings.Repeat("n", 43), "be"},
		70: {managedBy: "external-provisioner-547fc742"}, // No topology can have a value of that length.
	} {
		t.Run(fmt.Sprint(length, " characters"), func(t *testing.T) {
			t.Parallel()
			s, node := withFiles(t, memdriver.Habits{}), strings.Repeat("n", length)
			segment := segmentOf(node[:min(length, 63)])
			s.createNode(node, segment)
			s.startWith(s.nodeOptions(node, segment, labelFilter))
			data := s.fillOn(node, "data", s.defaultClass())

			want := map[string]string{wellknown.LabelDriverName: s.Driver.Name(), wellknown.LabelManagedBy: tc.managedBy}
			if tc.group != "" {
				want[wellknown.LabelNodeGroup] = tc.group
			}
			expect(t, maps.Equal(data.pv.Labels, want), fmt.Sprint("the labels ", want), data.pv.Labels)
			s.DeleteClaim(t, "data")
			s.Empty(t)
		})
	}
}

// The flag is added while one volume exists and another is being created.
func TestLabelFilterBesideEarlierVolumes(t *testing.T) {
	t.Parallel()
	s := withTwoNodes(t, memdriver.Habits{})
	s.startOn(s.a)
	older := s.fillOn(s.a, "older", s.defaultClass())
	answer := s.beginUnanswered(fixture.Claim("recovered").SelectedNode(s.a))
	s.sidecar.Kill()
	answer()

	s.startOn(s.a, labelFilter)
	recovered := s.fill("recovered", 1)
	expect(t, len(older.pv.Labels) == 0, "no labels without the flag", older.pv.Labels)
	expect(t, len(recovered.pv.Labels) == 3, "three labels on the PV of a recovered operation", recovered.pv.Labels)
	expect(t, len(s.Driver.Volumes()) == 2, "two volumes", s.Driver.Volumes())
	s.deleteAndAwait(older)
	expect(t, len(s.deletesOf(older.pv)) == 1, "one DeleteVolume call for the PV without labels", s.deletesOf(older.pv))
	s.wantSelector()
}

func TestLabelFilterKeepsTheVolumeOfAStaticTwin(t *testing.T) {
	t.Parallel()
	for name, isMislabeled := range map[string]bool{"without labels": false, "that gets the label of another node": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := withTwoNodes(t, memdriver.Habits{})
			s.startOn(s.a, labelFilter)
			data := s.fillOn(s.a, "data", s.defaultClass())
			if twin := s.createTwin(data); isMislabeled {
				s.setGroup(twin, groupOf(s.b))
			}
			s.deleteAndAwait(data)
			s.wantIntact(data)
		})
	}
}

// Node a can reach the volume of node b, and both volumes have one directory.
func TestLabelFilterKeepsADirectoryThatNodesShare(t *testing.T) {
	t.Parallel()
	for name, segments := range map[string]func(a, b string) (ofA, ofB map[string]string){
		"in one zone": func(a, _ string) (_, _ map[string]string) {
			return map[string]string{zoneKey: "z", nodeNameKey: a}, map[string]string{zoneKey: "z"}
		},
		"under the name of the other node": func(_, b string) (_, _ map[string]string) { return segmentOf(b), segmentOf(b) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := withTwoNodes(t, inAttributes)
			class := s.Class(t, subDirClass("shared"))
			ofA, ofB := segments(s.a, s.b)
			s.startWith(s.nodeOptions(s.b, ofB, labelFilter))
			kept := s.fillOn(s.b, "kept", class)
			s.killIdle()

			s.startWith(s.nodeOptions(s.a, ofA, labelFilter))
			s.Claim(t, fixture.Claim("data").Class(class).SelectedNode(s.a))
			s.deleteAndAwait(s.fill("data", 0))
			s.wantIntact(kept)
		})
	}
}

// A released PV of node a has the label of node b, so a deletes its volume only if it sees all PVs.
func TestLabelFilterHidesPVsUnlessTheyAreNeeded(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		flag, rebind, wantReason string
	}{
		"none is needed":     {flag: "--volume-name-uuid-length=16", rebind: "false"},
		"with the cleanup":   {flag: "--node-deployment-cleanup", rebind: "false", wantReason: "--node-deployment-cleanup removes"},
		"with short names":   {flag: "--volume-name-uuid-length=15", rebind: "false", wantReason: "--volume-name-uuid-length"},
		"if a class rebinds": {flag: "--volume-name-uuid-length=16", rebind: "true", wantReason: "rebinds"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := withTwoNodes(t, memdriver.Habits{})
			s.Class(t, fixture.Class("other").Annotation(wellknown.AnnRebind, tc.rebind))
			pv := s.createReleased("hidden", s.defaultClass(), "")
			s.setGroup(pv.Name, groupOf(s.b))
			s.awaitPV(pv.Name, "is released", isReleased)

			s.startOn(s.a, labelFilter, tc.flag)
			if tc.wantReason == "" {
				s.passByOn(s.a)
				expect(t, len(s.deletesOf(pv)) == 0, "no DeleteVolume call for a hidden PV", s.deletesOf(pv))
				s.wantSelector()
				s.setGroup(pv.Name, "")
			}
			s.awaitDeleteCallFor(pv)
			s.waitForLog(tc.wantReason)
			labels := s.fillOn(s.a, "data", s.defaultClass()).pv.Labels
			expect(t, labels[wellknown.LabelNodeGroup] == groupOf(s.a), "a new PV with the node's group", labels)
		})
	}
}

// Node a learns that the class rebinds, but its cache never gets the PVs that it has hidden so far.
func TestLabelFilterWhenAClassBeginsToRebind(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "a node waits ten seconds for the node of an earlier volume")
	s := withTwoNodes(t, memdriver.Habits{})
	class := s.Class(t, fixture.Class("c").Annotation(wellknown.AnnDeleteDelay, "24h"))
	s.startOn(s.b, labelFilter)
	data := s.fillOn(s.b, "data", class)
	s.release(data.pv)
	s.killIdle()

	o := s.nodeOptions(s.a, segmentOf(s.a), labelFilter)
	o.Kubeconfig = interceptAPI(t, s.Kubeconfig, func(_ http.ResponseWriter, r *http.Request) bool {
		query := r.URL.Query()
		isHeld := path.Base(r.URL.Path) == "persistentvolumes" && query.Has("resourceVersion") && !query.Has("labelSelector")
		if isHeld {
			<-r.Context().Done()
		}
		return isHeld
	})
	s.startWith(o)
	s.passByOn(s.a) // The cache has then caught up with the start.
	classes := s.Client.StorageV1().StorageClasses()
	if err := cluster.Modify(t.Context(), class, classes.Get, classes.Update, func(live *storagev1.StorageClass) {
		live.Annotations[wellknown.AnnRebind] = "always"
	}); err != nil {
		t.Fatal(err)
	}
	s.waitForLog(selectorDropped)

	// Node a leaves the earlier volume to its own node, which is down, and says so.
	s.Claim(t, fixture.Claim("data").Class(class).SelectedNode(s.a))
	await.Until(t, "node a has decided", func() bool {
		return len(s.Driver.Volumes()) > 1 || strings.Contains(s.sidecar.Log(), data.pv.Name)
	})
	s.startOn(s.b, labelFilter)
	_, pv := s.Bound(t, "data")
	expect(t, pv.Name == data.pv.Name && len(s.Driver.Volumes()) == 1, "the earlier volume and no other", s.Driver.Volumes())
}

// Node b has a PV from external-provisioner, and one that was restored on node a with its old labels.
func TestLabelFilterCorrectsExistingPVs(t *testing.T) {
	t.Parallel()
	s := withTwoNodes(t, memdriver.Habits{})
	s.startOn(s.b, labelFilter)
	data := s.fillOn(s.b, "data", s.defaultClass())
	s.killIdle()
	s.setGroup(data.pv.Name, "")

	moved := fixture.PV("moved-" + s.Namespace).ProvisionedBy(s.Driver.Name()).Class(s.defaultClass()).
		BoundTo(fixture.Claim("gone").Namespace(s.Namespace).UID("gone").Obj()).Obj()
	moved.Labels = data.pv.Labels
	moved.Spec.NodeAffinity = topology.Affinity([]*csi.Topology{{Segments: segmentOf(s.a)}})
	s.createPV(moved)
	s.awaitPV(moved.Name, "is released", isReleased)

	s.startOn(s.a, labelFilter)
	s.startOn(s.b, labelFilter)
	s.awaitDeleteCallFor(moved)
	s.awaitPV(data.pv.Name, "has its group", func(pv *corev1.PersistentVolume) bool {
		return pv.Labels[wellknown.LabelNodeGroup] == groupOf(s.b)
	})
	s.wantIntact(data)
}

func TestLabelFilterWithoutPermissionToPatchPVs(t *testing.T) {
	t.Parallel()
	s := withTwoNodes(t, memdriver.Habits{})
	granted, _ := shippedRights(t, features["base"].manifests...).without(func(right deploy.Right) bool {
		return right.Resource == "persistentvolumes" && (right.Verb == "patch" || right.Verb == "update")
	})
	s.Kubeconfig = createLimitedAccount(t, s.World, granted)
	s.startOn(s.a, labelFilter)
	labels := s.fillOn(s.a, "older", s.defaultClass()).pv.Labels
	expect(t, len(labels) == 3, "three labels", labels)
	s.killIdle()
	_, older := s.Bound(t, "older")
	s.setGroup(older.Name, "")

	s.startOn(s.a, labelFilter)
	s.waitForLog("Cannot change the label of a PersistentVolume")
	s.fillOn(s.a, "newer", s.defaultClass())
	s.removeClaims("older", "newer")
	s.Empty(t)
	s.wantSelector()
}

// The last change to any PV is hidden from node a, so a check without the selector would wait for it.
func TestLateDeletionBehindTheLabelFilter(t *testing.T) {
	t.Parallel()
	s := withTwoNodes(t, memdriver.Habits{})
	s.startOn(s.b, labelFilter)
	hidden := s.fillOn(s.b, "hidden", s.defaultClass())
	s.killIdle()

	var checks, unselected atomic.Int32
	s.Kubeconfig = interceptAPI(t, s.Kubeconfig, func(_ http.ResponseWriter, r *http.Request) bool {
		switch query := r.URL.Query(); {
		case r.Method != http.MethodGet, path.Base(r.URL.Path) != "persistentvolumes":
		case query.Has("fieldSelector"):
			// Each check asks for the current version. It needs no watch if another test's PV has brought the cache there.
			if query.Get("limit") == "1" {
				checks.Add(1)
			}
		case !query.Has("labelSelector"):
			unselected.Add(1)
		}
		return false
	})
	o := s.nodeOptions(s.a, segmentOf(s.a), labelFilter, "--delete-delay=7s")
	o.Env = append(o.Env, "KUBE_FEATURE_WatchListClient=false") // Plain lists have their own code.
	s.startWith(o)
	data := s.fillOn(s.a, "data", s.defaultClass())
	s.release(data.pv)
	checks.Store(0)

	changes := 0
	await.Eventually(t, "the volume is deleted", func(context.Context) (bool, error) {
		changes++
		s.changePV(hidden.pv.Name, func(pv *corev1.PersistentVolume) { pv.Annotations["changes"] = fmt.Sprint(changes) })
		return len(s.deletesOf(data.pv)) > 0, nil
	})
	expect(t, checks.Load() > 0 && unselected.Load() == 0, "a check, and no request without the selector", checks.Load(), unselected.Load())
	s.wantIntact(hidden)
}

// One operation has had a PV, which was retained and removed, and the other never had one. Both PVCs are gone.
func TestHistoryOfAPVBehindTheLabelFilter(t *testing.T) {
	t.Parallel()
	s := withTwoNodes(t, memdriver.Habits{})
	s.startOn(s.a, labelFilter, briefCalls)
	answer := s.beginUnanswered(fixture.Claim("data").SelectedNode(s.a), fixture.Claim("orphan").SelectedNode(s.a))
	s.sidecar.Kill()
	s.removeClaims("orphan")
	answer()

	s.startOn(s.a, labelFilter, "--operation-leases=false", "--leader-election-namespace="+s.createNamespace())
	data := s.fill("data", 1)
	s.keepWithoutPV(data)

	s.startOn(s.a, labelFilter, briefCalls)
	s.awaitOnlyPVs()
	s.wantIntact(data)
	expect(t, len(s.Driver.Volumes()) == 1, "only the retained volume", s.Driver.Volumes())
	s.wantSelector()
}

func TestDowngradeFromTheLabelFilter(t *testing.T) {
	t.Parallel()
	earlier := earlierRelease(t, lastRelease)
	s := withTwoNodes(t, memdriver.Habits{})
	s.startOn(s.a, labelFilter, briefCalls)
	labels := s.fillOn(s.a, "labeled", s.defaultClass()).pv.Labels
	expect(t, labels[wellknown.LabelNodeGroup] != "", "a PV with a group", labels)
	answer := s.beginUnanswered(fixture.Claim("orphan").SelectedNode(s.a))
	s.sidecar.Kill()
	answer()
	s.removeClaims("labeled", "orphan")

	// Only its record tells of the orphan's volume.
	o := s.nodeOptions(s.a, segmentOf(s.a), briefCalls)
	o.Binary = earlier
	s.startWith(o)
	s.Empty(t)
}

package preflight

import (
	"context"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/metadata"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/topology"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// readNodes reads on which nodes the driver is registered, and whether one of them has a topology.
func (f *Facts) readNodes(ctx context.Context, client kubernetes.Interface, driver string) error {
	keySets := sets.New[string]()
	err := locate.Each(ctx, locate.Query{Resource: "csinodes"}, client.StorageV1().CSINodes().List, func(node *storagev1.CSINode) {
		if i := slices.IndexFunc(node.Spec.Drivers, func(d storagev1.CSINodeDriver) bool { return d.Name == driver }); i >= 0 {
			f.Nodes++
			keySets.Insert(strings.Join(topology.KeySet(node.Spec.Drivers[i].TopologyKeys), ","))
		}
	})
	if err != nil {
		return err
	}
	keySets.Delete("")
	f.keyless = f.Nodes > 0 && len(keySets) == 0
	for keys := range keySets {
		labeled, err := client.CoreV1().Nodes().List(ctx, metav1.ListOptions{LabelSelector: keys, Limit: 1})
		if err != nil || len(labeled.Items) > 0 {
			return err
		}
	}
	f.unlabeled = strings.Join(sets.List(keySets), " or ")
	return nil
}

// readForClasses reads what only some classes depend on.
func (f *Facts) readForClasses(ctx context.Context, client kubernetes.Interface, s Settings) {
	if s.lacksCapacity(*f) {
		f.withCapacity = sets.New[string]()
		f.capacityErr = locate.EachIn(ctx, locate.Query{Resource: "csistoragecapacities"}, client.StorageV1().CSIStorageCapacities,
			func(capacity *storagev1.CSIStorageCapacity) { f.withCapacity.Insert(capacity.StorageClassName) })
	}
	podsTell := s.deployed != nil && len(s.deployed.Pods) > 0 && !s.changed
	if s.CapabilitiesUnknown && (f.Nodes == 0 || f.keyless) {
		f.servedWithoutTopology = s.leaderSeesNoTopology(*f) || (podsTell && f.findVolumeWithoutTopology(ctx, client, s))
	}
}

// leaderSeesNoTopology reports whether a pod of the workload leads, and has noted that its driver has no topology.
// After a swap that is the only proof, because the new pods have provisioned nothing yet.
func (s Settings) leaderSeesNoTopology(f Facts) bool {
	if s.deployed == nil || f.Lease == nil {
		return false
	}
	l := s.leadership(f)
	return len(s.deployed.Leaders(l)) > 0 && f.Lease.Annotations[wellknown.AnnNoTopology] == l.Holder
}

// findVolumeWithoutTopology looks for a volume that a driver with topology would not have got from these pods. Older
// volumes prove nothing, because an upgrade of the driver or the sidecar can switch topology on.
func (f *Facts) findVolumeWithoutTopology(ctx context.Context, client kubernetes.Interface, s Settings) bool {
	classes := sets.New[string]()
	for _, class := range classesOf(s.Driver, f.Classes) {
		if s.needsTopology(&class) {
			classes.Insert(class.Name)
		}
	}
	if len(classes) == 0 {
		return false
	}
	oldest := slices.MinFunc(s.deployed.Pods, func(a, b *corev1.Pod) int { return a.CreationTimestamp.Compare(b.CreationTimestamp.Time) })
	for pv, err := range cluster.Items[corev1.PersistentVolume](ctx, client.CoreV1().PersistentVolumes().List) {
		if err != nil {
			return false // and the answer stays unknown
		}
		if pv.Annotations[wellknown.AnnProvisionedBy] == s.Driver && classes.Has(pv.Spec.StorageClassName) &&
			pv.Spec.NodeAffinity == nil && !pv.CreationTimestamp.Before(&oldest.CreationTimestamp) {
			return true
		}
	}
	return false
}

// secretObstacles returns the provisioner Secrets that are missing, or may be, by the names of their classes. It reads only
// their metadata. If the sidecar may not read them, the review of its rights says so.
func secretObstacles(
	ctx context.Context, account metadata.Interface, classes []storagev1.StorageClass, notImpersonated bool,
) map[string]obstacle {
	secrets := account.Resource(corev1.SchemeGroupVersion.WithResource("secrets"))
	obstacles := map[string]obstacle{}
	for _, class := range classes {
		n, named := secretNeed(&class)
		if !named || n.namespace == "" || n.object == "" {
			continue
		}
		name := "Secret " + n.namespace + "/" + n.object
		err := errNotImpersonated
		if !notImpersonated {
			_, err = secrets.Namespace(n.namespace).Get(ctx, n.object, metav1.GetOptions{})
		}
		switch {
		case apierrors.IsNotFound(err):
			obstacles[class.Name] = obstacle{kind: classKind, text: name + " does not exist"}
		case err != nil && !apierrors.IsForbidden(err):
			obstacles[class.Name] = obstacle{kind: classKind, text: name + " cannot be read: " + err.Error(), unproven: true}
		}
	}
	return obstacles
}

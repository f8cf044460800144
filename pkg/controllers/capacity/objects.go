package capacity

import (
	"context"
	"fmt"
	"hash/fnv"
	"strings"

	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/kubernetes"
	storageclient "k8s.io/client-go/kubernetes/typed/storage/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
)

// ObjectsConfig selects the CSIStorageCapacity objects of one instance. All fields are required.
type ObjectsConfig struct {
	// Client reads and writes the objects.
	Client kubernetes.Interface
	// DriverName is the value of the objects' driver label.
	DriverName string
	// ManagedBy is the value of their managed-by label, which the function ManagedBy returns.
	ManagedBy string
	// Namespace is where the objects are.
	Namespace string
	// NoStreamingLists makes the cache send only plain lists; see cluster.Clients.NoStreamingLists.
	NoStreamingLists bool
}

// Objects holds a cache of the CSIStorageCapacity objects of one driver and instance, and the
// client that writes them. The cache runs in every replica, not just in the leader.
type Objects struct {
	*cluster.Cache
	cfg    ObjectsConfig
	client storageclient.CSIStorageCapacityInterface
}

// ResourceName is the resource of the objects with its API group.
const ResourceName = "csistoragecapacities.storage.k8s.io"

// NewObjects returns Objects whose cache is empty until RunWithContext is called.
func NewObjects(cfg ObjectsConfig) (*Objects, error) {
	selector := labels.Set{wellknown.LabelDriverName: cfg.DriverName, wellknown.LabelManagedBy: cfg.ManagedBy}.String()
	client := cfg.Client.StorageV1().CSIStorageCapacities(cfg.Namespace)
	objectCache, err := cluster.NewCache(cluster.CacheConfig{
		Name:             ResourceName,
		Client:           cfg.Client,
		Example:          &storagev1.CSIStorageCapacity{},
		NoStreamingLists: cfg.NoStreamingLists,
		// A node's instance lists from the API server's watch cache. For a consistent list, etcd would
		// have to send the objects of all nodes.
		FromWatchCache: cfg.ManagedBy != ManagedBy(""),
		List: func(ctx context.Context, options metav1.ListOptions) (runtime.Object, error) {
			options.LabelSelector = selector
			return client.List(ctx, options)
		},
		Watch: func(ctx context.Context, options metav1.ListOptions) (watch.Interface, error) {
			options.LabelSelector = selector
			return client.Watch(ctx, options)
		},
	})
	return &Objects{Cache: objectCache, cfg: cfg, client: client}, err
}

const (
	maxLabelBytes = 63
	hashBytes     = 8
)

// ManagedBy returns the value of the managed-by label for the instance on a node, or for the
// central instance if node is empty. It joins ManagedByBase and the node with a dash, and uses a
// hash to stay within the 63 bytes of a label. The result must not change between releases, or the
// existing objects would be abandoned.
func ManagedBy(node string) string {
	const base = wellknown.ManagedByBase
	if node == "" {
		return base
	}
	whole := base + "-" + node
	if len(whole) <= maxLabelBytes {
		return whole
	}

	// Shorten the base if that leaves room for the node's name, and otherwise hash the name.
	if roomForBase := maxLabelBytes - len(node) - hashBytes - len("--"); roomForBase > 0 {
		return base[:min(roomForBase, len(base))] + "-" + hash(base) + "-" + node
	}
	return base + "-" + hash(whole)
}

// managedByNode reports whether a label has one of the forms that ManagedBy returns for a node.
func managedByNode(label string) bool {
	const base = wellknown.ManagedByBase
	shortBase, _, shortened := strings.Cut(label, "-"+hash(base)+"-")
	return strings.HasPrefix(label, base+"-") ||
		shortened && shortBase != "" && strings.HasPrefix(base, shortBase)
}

// hash is 32-bit FNV-1a in eight hex digits.
func hash(s string) string {
	h := fnv.New32a()
	h.Write([]byte(s))
	return fmt.Sprintf("%08x", h.Sum32())
}

package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

const (
	driverName  = "bench.csi.example.com"
	className   = "bench"
	otherClass  = "other"
	namespace   = "default"
	topologyKey = "topology.bench.example.com/node"
	// writers is the number of concurrent writes.
	writers = 16
)

// world is the control plane with the objects that exist before the measurement.
type world struct {
	cluster        *cluster.Cluster
	proxy          *proxy
	topology       bool
	fleet          bool // each node has an instance of the program
	immediate      bool // in a fleet, claims have no selected node
	nodes, foreign int  // number of objects
	own            int  // volumes of the driver, bound to their claims
	firstOwn       ownVolume
	zones          int        // number of topology segments; zero gives each node its own
	objects        objectKind // what the own volumes imitate
	released       bool       // the claims of the own volumes have been deleted

	// startProgram starts the measured program beside the driver of the first node.
	startProgram func(socket string) (*instance, error)
}

// startWorld starts a control plane with the StorageClasses, and a proxy with the round-trip time.
func (b *bench) startWorld(ctx context.Context, options cluster.Options) (*world, error) {
	c, err := cluster.Start(ctx, options)
	if err != nil {
		return nil, err
	}
	counter, err := startProxy(ctx, c.Config(), filepath.Join(c.Dir(), "bench.kubeconfig"), b.rtt)
	if err != nil {
		c.Stop()
		return nil, err
	}
	w := &world{cluster: c, proxy: counter, objects: b.objects}
	w.startProgram = func(socket string) (*instance, error) { return b.startInstance(b.binary, w, socket, nodeName(0)) }
	if err := w.createClasses(ctx); err != nil {
		w.stop()
		return nil, err
	}
	return w, nil
}

func (w *world) stop() {
	w.proxy.stop()
	w.cluster.Stop()
}

func (w *world) createClasses(ctx context.Context) error {
	for name, provisioner := range map[string]string{className: driverName, secondClass: driverName, otherClass: "other.csi.example.com"} {
		class := fixture.Class(name).Provisioner(provisioner).Obj()
		if name == secondClass {
			class.Parameters = map[string]string{"backend": secondClass}
		}
		if _, err := w.cluster.Client().StorageV1().StorageClasses().Create(ctx, class, metav1.CreateOptions{}); err != nil {
			return err
		}
	}
	return nil
}

// claim returns a claim with an annotation, like those of users.
func claim(name, class string) *corev1.PersistentVolumeClaim {
	return fixture.Claim(name).Class(class).Annotation("example.com/note", strings.Repeat("x", 300)).Obj()
}

// measuredClaim returns the i-th claim of a measurement.
func (w *world) measuredClaim(i int) *corev1.PersistentVolumeClaim {
	c := claim(claimName(i), className)
	w.selectNode(c, i)
	return c
}

// selectNode does the part of the scheduler for the i-th claim in node deployment.
func (w *world) selectNode(c *corev1.PersistentVolumeClaim, i int) {
	if w.fleet && !w.immediate {
		c.Annotations[wellknown.AnnSelectedNode] = nodeName(i % w.nodes)
	}
}

func (w *world) growForeign(ctx context.Context, size int) error {
	first := w.foreign
	w.foreign = size
	return parallel(size-first, func(i int) error {
		_, err := w.cluster.Client().CoreV1().PersistentVolumeClaims(namespace).Create(ctx, claim(fmt.Sprintf("foreign-%d", first+i), otherClass), metav1.CreateOptions{})
		return err
	})
}

func nodeName(i int) string { return fmt.Sprintf("node-%d", i) }

// segment returns the value of the topology label of the i-th node.
func (w *world) segment(i int) string {
	if w.zones > 0 {
		return fmt.Sprintf("zone-%d", i%w.zones)
	}
	return nodeName(i)
}

// growNodes creates the first node, and copies it in etcd.
func (w *world) growNodes(ctx context.Context, size int) error {
	if size == w.nodes {
		return nil
	}
	if w.nodes == 0 {
		if err := w.createFirstNode(ctx); err != nil {
			return err
		}
	}
	firstNode, nodeErr := w.cluster.Client().CoreV1().Nodes().Get(ctx, nodeName(0), metav1.GetOptions{})
	firstCSINode, csiNodeErr := w.cluster.Client().StorageV1().CSINodes().Get(ctx, nodeName(0), metav1.GetOptions{})
	if err := errors.Join(nodeErr, csiNodeErr); err != nil {
		return err
	}

	first := max(w.nodes, 1)
	w.nodes = size
	return w.storeCopies(ctx, first, size, func(i int) []cluster.Stored {
		node, csiNode := firstNode.DeepCopy(), firstCSINode.DeepCopy()
		node.Labels, csiNode.Spec.Drivers[0].NodeID = w.nodeLabels(i), nodeName(i)
		return []cluster.Stored{nodeKind.copyAs(node, nodeName(i)), csiNodeKind.copyAs(csiNode, nodeName(i))}
	})
}

func (w *world) nodeLabels(node int) map[string]string {
	labels := map[string]string{topologyKey: w.segment(node)}
	for i := range 25 {
		labels[fmt.Sprintf("example.com/label-%d", i)] = fmt.Sprintf("value-%d-of-%s", i, nodeName(node))
	}
	return labels
}

// createFirstNode creates a node with the labels and images of a real one.
func (w *world) createFirstNode(ctx context.Context) error {
	name := nodeName(0)
	node := &corev1.Node{Name: name, Labels: w.nodeLabels(0)}
	nodes := w.cluster.Client().CoreV1().Nodes()
	made, err := nodes.Create(ctx, node, metav1.CreateOptions{})
	if err != nil {
		return err
	}
	for i := range 40 {
		image := fmt.Sprintf("registry.example.com/team/image-%d", i)
		made.Status.Images = append(made.Status.Images, corev1.ContainerImage{
			Names: []string{image + "@sha256:" + strings.Repeat("0123456789abcdef", 4), image + ":v1.2.3"}, SizeBytes: 1 << 20,
		})
	}
	if _, err := nodes.UpdateStatus(ctx, made, metav1.UpdateOptions{}); err != nil {
		return err
	}
	csiNode := &storagev1.CSINode{
		Name: name,
		Spec: storagev1.CSINodeSpec{Drivers: []storagev1.CSINodeDriver{{Name: driverName, NodeID: name, TopologyKeys: []string{topologyKey}}}},
	}
	_, err = w.cluster.Client().StorageV1().CSINodes().Create(ctx, csiNode, metav1.CreateOptions{})
	return err
}

// parallel calls do for 0 to n-1 concurrently. After the first error, it starts no further calls and returns the error.
func parallel(n int, do func(i int) error) error {
	var (
		next    atomic.Int64
		failure atomic.Pointer[error]
		running sync.WaitGroup
	)
	for range min(n, writers) {
		running.Go(func() {
			for failure.Load() == nil {
				i := int(next.Add(1)) - 1
				if i >= n {
					return
				}
				if err := do(i); err != nil {
					failure.CompareAndSwap(nil, &err)
				}
			}
		})
	}
	running.Wait()
	if err := failure.Load(); err != nil {
		return *err
	}
	return nil
}

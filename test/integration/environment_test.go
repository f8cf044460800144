package integration

import (
	"context"
	"net/http"
	"path"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/events"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/lookup"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/topologyinformer"
	"github.com/csi-sidecars/external-provisioner/pkg/driver"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	controlplane "github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/kit"
)

// environment is a namespace, and a StorageClass and a driver with its name.
type environment struct {
	*testing.T
	clients  *cluster.Clients
	ns       string
	requests *requestLog
	events   *events.Writer
}

// newEnvironment creates an environment. Its class has immediate binding, unless edit changes it.
func newEnvironment(t *testing.T, edit ...func(*fixture.ClassBuilder)) *environment {
	t.Helper()
	s := &environment{T: t, requests: &requestLog{}}
	config := controlplane.Shared(t).Config()
	config.Wrap(func(next http.RoundTripper) http.RoundTripper { return s.requests.record(next) })
	unlimited := cluster.Limits{QPS: -1}
	var err error
	s.clients, err = cluster.NewClients(config, cluster.ClientConfig{
		Version: "test", Provisioning: unlimited, Capacity: unlimited, Events: unlimited,
	})
	if err != nil {
		t.Fatal(err)
	}
	s.ns = newNamespace(t, s.clients.Core)
	class := fixture.Class(s.ns).Provisioner(s.ns)
	for _, change := range edit {
		change(class)
	}
	controlplane.Create(t, s.clients.Core.StorageV1().StorageClasses().Create, class.Obj())
	s.events = events.NewWriter(t.Context(), s.clients.Events)
	runController(t, func(stop, _ context.Context) error {
		_ = s.events.Run(stop) // Events that are not written at the end of the test do not matter.
		return nil
	})
	return s
}

// lateBinding is an edit of newEnvironment that sets the binding mode WaitForFirstConsumer.
func lateBinding(class *fixture.ClassBuilder) { class.WaitForFirstConsumer() }

// withSecret returns an edit of newEnvironment that sets a provisioner secret in the namespace of the claim.
func withSecret(name string) func(*fixture.ClassBuilder) {
	return func(class *fixture.ClassBuilder) {
		class.Parameter("csi.storage.k8s.io/provisioner-secret-name", name).Parameter("csi.storage.k8s.io/provisioner-secret-namespace", "${pvc.namespace}")
	}
}

// requestLog records requests to the API server.
type requestLog struct {
	mu       sync.Mutex
	requests []request
	sent     []chan struct{} // one for each request, closed when it has ended
}

type request struct {
	verb, path string
	code       int
}

func (tr *requestLog) record(next http.RoundTripper) http.RoundTripper {
	return roundTripper(func(r *http.Request) (*http.Response, error) {
		ended := make(chan struct{})
		defer close(ended)
		tr.mu.Lock()
		tr.sent = append(tr.sent, ended)
		tr.mu.Unlock()
		response, err := next.RoundTrip(r)
		if err == nil {
			tr.mu.Lock()
			tr.requests = append(tr.requests, request{verb: r.Method, path: r.URL.Path, code: response.StatusCode})
			tr.mu.Unlock()
		}
		return response, err
	})
}

type roundTripper func(*http.Request) (*http.Response, error)

func (f roundTripper) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

// count returns the number of requests that match. It waits for those in flight, because a test may see the effect of a request before
// its sender has read the response.
func (tr *requestLog) count(match func(request) bool) int {
	tr.mu.Lock()
	sent := tr.sent
	tr.mu.Unlock()
	for _, ended := range sent {
		<-ended
	}
	tr.mu.Lock()
	defer tr.mu.Unlock()
	n := 0
	for _, r := range tr.requests {
		if match(r) {
			n++
		}
	}
	return n
}

func isClaimRequest(verb string, code int) func(request) bool {
	return func(r request) bool {
		return r.verb == verb && r.code == code && path.Base(path.Dir(r.path)) == "persistentvolumeclaims"
	}
}

// driverTimeout is the timeout of calls to a driver. It is long, because the machine may be busy.
const driverTimeout = 20 * time.Second

// instance is a running provisioner with a driver of its own.
type instance struct {
	*memdriver.Driver
	node     string
	caches   *cluster.Informers
	registry *prometheus.Registry
	stop     func()
}

// hostTopology returns the topology of a node.
func (s *environment) hostTopology(node string) map[string]string {
	return map[string]string{s.ns + "/host": node}
}

// nodeName returns a name that is unique among all tests.
func (s *environment) nodeName(node string) string { return s.ns + "-" + node }

// startOnNode starts the instance of one node. Its base delay before it takes a claim is 20 ms, unless edit changes it.
func (s *environment) startOnNode(node string, mem memdriver.Config, edit ...func(*kit.Setup)) *instance {
	s.Helper()
	mem.Topology = s.hostTopology(node)
	mem.NodeID = node
	return s.start(node, mem, edit...)
}

func (s *environment) start(node string, mem memdriver.Config, edit ...func(*kit.Setup)) *instance {
	s.Helper()
	mem.Name = s.ns
	i := &instance{Driver: memdriver.Serve(s.T, mem), node: node, registry: prometheus.NewRegistry()}
	d, err := driver.Connect(s.Context(), driver.Config{Address: i.Socket(), Timeout: driverTimeout, Node: node != ""})
	if err != nil {
		s.Fatal(err)
	}
	s.Cleanup(d.Close)
	i.caches = startInformers(s.T, s.clients, s.ns)
	cfg := kit.Setup{
		Client: s.clients.Core, Snapshots: s.clients.Snapshot, Cache: i.caches,
		Driver: d, Recorder: s.events.Recorder(events.Component(s.ns, node)),
		Registerer: i.registry,
		Settings: provisioning.Settings{
			Driver: s.ns, Identity: "1-1-" + s.ns, VolumeNamePrefix: "pvc", VolumeNameUUIDLength: -1,
			Capabilities:      provisioning.Capabilities{ControllerService: true, CreateDeleteVolume: true, Clone: true, Topology: true},
			ImmediateTopology: true,
		},
		CreateWorkers: 10, DeleteWorkers: 10, RetryStart: 20 * time.Millisecond, RetryMax: 200 * time.Millisecond,
		Timeout: driverTimeout, Operations: operationsConfig(s.ns, node, s.clients),
	}
	if node != "" {
		cfg.Settings.Identity += "-" + node
		cfg.Node, cfg.Topologies = s.localTopology(d, node)
	} else {
		cfg.Topologies = s.startIndex()
	}
	for _, change := range edit {
		change(&cfg)
	}
	controller, err := newVolumeControllers(cfg, i.caches)
	if err != nil {
		s.Fatal(err)
	}
	stop, cancel := context.WithCancel(s.Context())
	var work sync.WaitGroup
	work.Go(func() {
		if err := controller.Run(stop, context.WithoutCancel(stop)); err != nil {
			s.Error(err)
		}
	})
	i.stop = func() { cancel(); work.Wait() }
	s.Cleanup(i.stop)
	return i
}

// localTopology returns the configuration of node deployment with the topology that the driver reports.
func (s *environment) localTopology(d *driver.Driver, node string) (*kit.Node, lookup.Topologies) {
	s.Helper()
	local := d.Identity().Node.GetAccessibleTopology()
	return &kit.Node{Name: node, Topology: local, Contention: newContention(s.T, 20*time.Millisecond, 60*time.Millisecond), Driver: d, ImmediateBinding: true},
		topologyinformer.NewFixed(node, local)
}

// startIndex runs an index of the topology of all nodes.
func (s *environment) startIndex() *topologyinformer.Index {
	s.Helper()
	index, err := topologyinformer.New(topologyinformer.Config{Driver: s.ns, Client: s.clients.Core, Metadata: s.clients.Metadata})
	if err != nil {
		s.Fatal(err)
	}
	runController(s.T, func(stop, _ context.Context) error { index.Run(stop); return nil })
	await.Until(s.T, "nodes read", index.HasSynced)
	return index
}

func (s *environment) claim(name string) *fixture.ClaimBuilder {
	return fixture.Claim(name).Namespace(s.ns).Class(s.ns)
}

func (s *environment) createClaim(b *fixture.ClaimBuilder) *corev1.PersistentVolumeClaim {
	s.Helper()
	return createClaim(s.T, s.clients, b.Obj())
}

// getClaim returns a claim from the API server; nil if it does not exist.
func (s *environment) getClaim(name string) *corev1.PersistentVolumeClaim {
	s.Helper()
	claim, err := s.clients.Core.CoreV1().PersistentVolumeClaims(s.ns).Get(s.Context(), name, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return nil
	}
	if err != nil {
		s.Fatal(err)
	}
	return claim
}

// waitBound waits until the claim is bound and returns its PersistentVolume.
func (s *environment) waitBound(name string) *corev1.PersistentVolume {
	s.Helper()
	var claim *corev1.PersistentVolumeClaim
	await.Until(s.T, "claim "+name+" bound", func() bool {
		claim = s.getClaim(name)
		return claim != nil && claim.Status.Phase == corev1.ClaimBound
	})
	pv := s.getPV(claim.Spec.VolumeName)
	if pv == nil {
		s.Fatalf("claim %s is bound to a PersistentVolume that does not exist", name)
	}
	return pv
}

// getPV returns a PersistentVolume from the API server; nil if it does not exist.
func (s *environment) getPV(name string) *corev1.PersistentVolume {
	s.Helper()
	pv, err := s.clients.Core.CoreV1().PersistentVolumes().Get(s.Context(), name, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return nil
	}
	if err != nil {
		s.Fatal(err)
	}
	return pv
}

func (s *environment) deleteClaim(name string) {
	s.Helper()
	if err := s.clients.Core.CoreV1().PersistentVolumeClaims(s.ns).Delete(s.Context(), name, metav1.DeleteOptions{}); err != nil {
		s.Fatal(err)
	}
}

// attach creates a VolumeAttachment for the PersistentVolume and returns a function that deletes it.
func (s *environment) attach(pv *corev1.PersistentVolume, node string) (detach func()) {
	s.Helper()
	attachments := s.clients.Core.StorageV1().VolumeAttachments()
	controlplane.Create(s.T, attachments.Create, fixture.Attachment(s.ns, s.ns, pv.Name, node))
	return func() {
		s.Helper()
		if err := attachments.Delete(s.Context(), s.ns, metav1.DeleteOptions{}); err != nil {
			s.Fatal(err)
		}
	}
}

// createAttributesClass creates a VolumeAttributesClass with the name of the environment, if the control plane has them.
// If not, the API server also drops the name from claims.
func (s *environment) createAttributesClass() {
	s.Helper()
	if !controlplane.Shared(s.T).Has(controlplane.AttributesClasses) {
		return
	}
	controlplane.Create(s.T, s.clients.Core.StorageV1().VolumeAttributesClasses().Create, &storagev1.VolumeAttributesClass{
		Name: s.ns, DriverName: s.ns, Parameters: map[string]string{"iops": "1"},
	})
}

// updateClaim changes a claim.
func (s *environment) updateClaim(name string, change func(*corev1.PersistentVolumeClaim) bool) {
	s.Helper()
	if _, err := cluster.UpdateClaim(s.Context(), s.clients.Core, types.NamespacedName{Namespace: s.ns, Name: name}, "", change); err != nil {
		s.Fatal(err)
	}
}

// eventsOf returns all events recorded until now for the object with that UID, as "reason: message", sorted.
func (s *environment) eventsOf(namespace string, uid types.UID) []string {
	s.Helper()
	ctx, cancel := context.WithTimeout(s.Context(), waitTimeout)
	defer cancel()
	if err := s.events.Flush(ctx); err != nil {
		s.Fatal(err)
	}
	return s.writtenEventsOf(namespace, uid)
}

// writtenEventsOf is eventsOf without the events that are still queued. While claims are retried, the queue may never be empty.
func (s *environment) writtenEventsOf(namespace string, uid types.UID) []string {
	s.Helper()
	list, err := s.clients.Core.CoreV1().Events(namespace).List(s.Context(), metav1.ListOptions{
		FieldSelector: fields.OneTermEqualSelector("involvedObject.uid", string(uid)).String(),
	})
	if err != nil {
		s.Fatal(err)
	}
	var lines []string
	for _, event := range slices.DeleteFunc(list.Items, controlplane.IsIncidental) {
		lines = append(lines, event.Reason+": "+event.Message)
	}
	slices.Sort(lines)
	return lines
}

// waitForEvent waits for an event with that reason and a message that contains all words.
func (s *environment) waitForEvent(namespace string, uid types.UID, reason string, words ...string) {
	s.Helper()
	await.Until(s.T, "event "+reason+" with "+strings.Join(words, ", "), func() bool {
		return slices.ContainsFunc(s.writtenEventsOf(namespace, uid), func(line string) bool {
			return strings.HasPrefix(line, reason+":") && !slices.ContainsFunc(words, func(word string) bool { return !strings.Contains(line, word) })
		})
	})
}

// createNode creates a Node with these labels, and a CSINode on which the drivers have the label keys as topology keys. Both are
// deleted when the test ends.
func (s *environment) createNode(name string, labels map[string]string, drivers ...string) {
	s.Helper()
	node := fixture.Node(name, labels)
	controlplane.Create(s.T, s.clients.Core.CoreV1().Nodes().Create, node)
	csiNode := &storagev1.CSINode{Name: name}
	for _, driver := range drivers {
		csiNode.Spec.Drivers = append(csiNode.Spec.Drivers, fixture.CSINode(name, driver, labels).Spec.Drivers...)
	}
	controlplane.Create(s.T, s.clients.Core.StorageV1().CSINodes().Create, csiNode)
	s.Cleanup(func() { s.deleteNode(context.WithoutCancel(s.Context()), name) })
}

func (s *environment) deleteNode(ctx context.Context, name string) {
	s.Helper()
	for _, err := range []error{
		s.clients.Core.CoreV1().Nodes().Delete(ctx, name, metav1.DeleteOptions{}),
		s.clients.Core.StorageV1().CSINodes().Delete(ctx, name, metav1.DeleteOptions{}),
	} {
		if err != nil && !apierrors.IsNotFound(err) {
			s.Error(err)
		}
	}
}

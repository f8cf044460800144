package app

import (
	"fmt"
	"maps"
	"net/http"
	"path"
	"reflect"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/capacity"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/deleter"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/provisioner"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/topology"
)

// Most parts keep their Config in the field cfg. The provisioner and the deleter copy each field to
// one of the same name, except for these. Other tests must cover a field that is notKept.
var (
	keptByProvisioner = map[string]string{
		"Background":    "causes.cfg.Client",
		"PVAccess":      "finalizers.access",
		"Gate":          "claimQueue.cfg.Gate",
		"Operations":    "operations.cfg",
		"SnapshotPolls": "causes.cfg.Snapshots",
		"CreateTimeout": "machine.CreateTimeout",
		"MaxPerSource":  "sourceLimiter.semaphore.limit",
		"Registerer":    notKept,
	}
	keptByDeleter = map[string]string{
		"Background": "protector.background",
		"Finalizers": "pvFinalizers",
		"Gate":       "queue.cfg.Gate",
		"Pod":        "protector.pod",
		"Registerer": notKept,
	}
)

const notKept = "-"

// inspector reads what the parts of a sidecar have received. It uses reflection, so that it also
// finds new fields and new controllers. It reads only fields that don't change after the start.
type inspector struct {
	t *testing.T
	wiredSidecar
	received wiring
	// clientNames has the field of cluster.Clients that each REST client belongs to.
	clientNames map[*rest.RESTClient]string
}

func receivedWiring(t *testing.T, sidecar wiredSidecar) wiring {
	t.Helper()
	i := &inspector{t: t, wiredSidecar: sidecar, received: wiring{}, clientNames: map[*rest.RESTClient]string{}}
	for field, value := range reflect.ValueOf(i.clients).Elem().Fields() {
		for _, client := range restClients(value) {
			i.clientNames[client] = field.Name
		}
	}

	i.readProcess()
	i.readClients()
	i.readCaches()
	i.readControllers(i.all)

	i.addAll("driver", i.at(i.driver, "cfg"))
	if leader := i.leader.Load(); leader != nil {
		i.addAll("election", i.at(leader, "cfg"))
	}
	if slices.ContainsFunc(i.background, func(t task) bool { return t.name == "node cleanup" }) {
		i.addAll("election of the node cleanup", reflect.ValueOf(i.cleanupLease()))
	}
	return i.received
}

func (i *inspector) readProcess() {
	i.addAll("environment", reflect.ValueOf(i.options.Environment))
	for _, name := range []string{"otlpHeaders", "otlpCertificate", "traceSampler", "traceSamplerArg"} {
		i.add("environment", name, i.at(&i.options.Environment, name))
	}
	i.set("process", "tasks", namesIn(i.at(i.group, "parts")))
	i.add("process", "collector", i.at(i.tracer, "exporter.conn.target"))
	i.add("events", "client", i.at(i.events, "sender.client"))
}

func (i *inspector) readClients() {
	for name, client := range map[string]kubernetes.Interface{"Core": i.clients.Core, "Capacity": i.clients.Capacity} {
		limiter := client.CoreV1().RESTClient().GetRateLimiter()
		i.set("clients", name+" limits", fmt.Sprintf("%v QPS, burst %v", limiter.QPS(), i.at(limiter, "limiter.burst")))
	}
	i.set("clients", "traced", when(passesThrough(i.clients.Core, "trace.transport"), yes))
	i.set("clients", "operations connection", when(passesThrough(i.clients.Operations, "cluster.connectionFallback.send"), yes))

	i.simulation.mu.Lock()
	defer i.simulation.mu.Unlock()
	i.set("clients", "user agent", i.simulation.userAgent)
}

func (i *inspector) readCaches() {
	settings := i.reader.Settings
	settings.Identity = regexp.MustCompile(`^\d+-\d+-`).ReplaceAllString(settings.Identity, "TIME-RANDOM-")
	i.addAll("settings", reflect.ValueOf(settings))
	i.addAll("reader", reflect.ValueOf(i.reader))
	i.set("reader", "VACEnabled()", when(i.reader.VACEnabled != nil && i.reader.VACEnabled(), yes))
	i.add("reader", "Secrets.ttl", i.at(i.reader, "Secrets.ttl"))
	i.add("reader", "Secrets.maxSize", i.at(i.reader, "Secrets.entries.maxSize"))

	i.set("informers", "awaited", namesIn(i.at(i.informers, "list")))
	i.add("informers", "attachments are optional", i.at(i.informers, "attachments.optional"))
	i.add("informers", "never a standby", i.at(i.informers, "noStandby"))
	i.add("informers", "start from watch cache", i.at(i.informers, "claims.startsFromWatchCache"))
	i.set("informers", "have caught up", when(i.informers.CaughtUp(cluster.PVs), yes))
	i.set("informers", "only this node", when(!i.at(i.informers, "pvs.filter").IsNil(), yes))
	i.add("informers", "PVs by claim", i.at(i.informers, "pvsByClaimUID"))

	if i.reader.Scope != nil {
		i.addAll("scope of the caches", i.at(i.reader.Scope, "instance"))
	}
	if i.reader.Topologies != nil {
		i.readTopology(i.reader.Topologies)
	}
}

func (i *inspector) readTopology(index any) {
	if i.at(index, "own").IsNil() {
		i.addAll("topology of all nodes", i.at(index, "cfg"))
		return
	}
	i.add("topology of this node", "node", i.at(index, "own.name"))
	i.add("topology of this node", "segment", i.at(index, "own.segment"))
	i.add("topology of this node", "client", i.at(index, "own.client"))
}

func (i *inspector) readControllers(all controllers) {
	var creator *provisioner.Controller
	for _, c := range all {
		switch c := c.(type) {
		case disabled, noCapacity:
		case controllers:
			i.readControllers(c)
		case *provisioner.Controller:
			creator = c
			i.readProvisioner(c)
		case *deleter.Controller:
			i.readDeleter(c, creator)
		case *capacity.Controller:
			i.readCapacity(c)
		default:
			i.addAll(path.Base(reflect.TypeOf(c).Elem().PkgPath()), i.at(c, "cfg"))
		}
	}
}

func (i *inspector) readProvisioner(c *provisioner.Controller) {
	i.addCopied("provisioner", reflect.TypeFor[provisioner.Config](), c, keptByProvisioner)
	i.add("events", "of the driver", i.at(c, "events.driver"))
	i.add("events", "of its own", i.at(c, "events.provisioner"))
	i.add("events", "drop repeated", i.at(c, "events.progress"))

	i.addAll("operations", i.at(c, "operations.cfg"))
	i.set("operations", "Leases are wrapped", when(typeName(i.at(c, "operations.cfg.Leases")) == "options.podNamespaceLeases", yes))
	i.received["operations"]["Leases"] += " in " + namespaceOf(i.at(c, "operations.cfg.Leases"))

	if ownership := i.at(c, "ownership"); !ownership.IsNil() {
		i.addAll("ownership", ownership)
		i.add("ownership", "driver of Peers", i.at(c, "ownership.Peers.driver"))
		i.addAll("contention", i.at(c, "ownership.Contention.cfg"))
	}
}

func (i *inspector) readDeleter(c *deleter.Controller, creator *provisioner.Controller) {
	i.addCopied("deleter", reflect.TypeFor[deleter.Config](), c, keptByDeleter)
	for _, name := range []string{"Locks", "Deletions"} {
		i.set("provisioner and deleter", "share "+name, when(i.at(c, name).Equal(i.at(creator, name)), yes))
	}
	i.add("provisioner and deleter", "Deletions.Timeout", i.at(c, "deletions.Timeout"))
}

func (i *inspector) readCapacity(c *capacity.Controller) {
	cfg := i.at(c, "cfg").Interface().(capacity.Config)
	i.addAll("capacity", reflect.ValueOf(cfg))
	i.addAll("capacity objects", i.at(cfg.Objects, "cfg"))
	i.readTopology(cfg.Segments)

	if cfg.FindOwner != nil {
		owner, err := cfg.FindOwner(i.t.Context())
		requireNoError(i.t, err)
		i.add("capacity", "FindOwner()", reflect.ValueOf(owner))
	}
}

func (i *inspector) set(part, field, description string) {
	if i.received[part] == nil {
		i.received[part] = fields{}
	}
	i.received[part][field] = description
}

// add records a field or, if it is a struct, each of its fields.
func (i *inspector) add(part, field string, v reflect.Value) {
	if v.Kind() != reflect.Struct || slices.Contains(describedStructs, v.Type()) {
		i.set(part, field, i.describe(v))
		return
	}
	for inner, value := range v.Fields() {
		i.add(part, field+"."+inner.Name, value)
	}
}

// addAll records the exported fields of a struct.
func (i *inspector) addAll(part string, config reflect.Value) {
	config = indirect(config)
	if !config.IsValid() {
		return
	}
	for field, value := range config.Fields() {
		if field.IsExported() {
			i.add(part, field.Name, value)
		}
	}
}

// addCopied records each field of a Config from where the controller keeps it.
func (i *inspector) addCopied(part string, config reflect.Type, c controller, kept map[string]string) {
	for _, field := range reflect.VisibleFields(config) {
		place, isElsewhere := kept[field.Name]
		if !isElsewhere {
			place = field.Name
		}
		if !field.Anonymous && place != notKept {
			i.add(part, field.Name, i.at(c, place))
		}
	}
}

// at follows a path of fields, whatever the case of their names. After a nil, it returns the zero Value.
func (i *inspector) at(root any, fieldPath string) reflect.Value {
	v := reflect.ValueOf(root)
	for name := range strings.SplitSeq(fieldPath, ".") {
		if v = indirect(v); !v.IsValid() {
			return v
		}
		parent := addressable(v)
		v = parent.FieldByNameFunc(func(field string) bool { return strings.EqualFold(field, name) })
		if !v.IsValid() {
			i.t.Fatalf("%s has no field %s. Say in wiring_received_test.go where the part keeps it", parent.Type(), name)
		}
		v = exported(v)
	}
	return v
}

var describedStructs = []reflect.Type{reflect.TypeFor[provisioning.Settings](), reflect.TypeFor[topology.Segment]()}

// describe spells a value as a flag would, a function by its name, a client by its field of
// cluster.Clients, and any other dependency by its type.
func (i *inspector) describe(v reflect.Value) string {
	if !v.IsValid() || v.IsZero() {
		return unset
	}
	switch value := v.Interface().(type) {
	case provisioning.Settings:
		return "the " + when(!reflect.DeepEqual(value, i.reader.Settings), "wrong ") + "settings"
	case *corev1.ObjectReference:
		return fmt.Sprintf("%s %s %s/%s", value.APIVersion, value.Kind, value.Namespace, value.Name)
	case *metav1.OwnerReference:
		return "the owner at level " + strings.TrimPrefix(value.Name, "level-")
	case *csi.Topology:
		return pairs(value.GetSegments())
	case topology.Segment:
		return pairs(value.Map())
	case map[string]string:
		return pairs(value)
	case *cluster.ServerClock:
		return when(value == i.clients.Clock, "the clock of the clients")
	case time.Duration:
		return value.String()
	}

	switch kind := v.Kind(); {
	case kind == reflect.Func:
		return functionName(v)
	case kind == reflect.Slice:
		return strings.ReplaceAll(strings.Trim(fmt.Sprint(v), "[]"), " ", ",")
	case kind != reflect.Interface && kind != reflect.Pointer:
		return fmt.Sprint(v)
	case !indirect(v).IsValid():
		return "a nil pointer in an interface"
	case typeName(v) == "events.componentRecorder":
		return when(!i.at(v.Interface(), "log").Bool(), "quiet ") + "events of " + i.at(v.Interface(), "component").String()
	case strings.Contains(v.Type().PkgPath(), "/client"):
		return i.clientNames[restClients(v)[0]] + " client"
	}
	return typeName(v)
}

func pairs(m map[string]string) string {
	var all []string
	for _, key := range slices.Sorted(maps.Keys(m)) {
		all = append(all, key+":"+m[key])
	}
	return strings.Join(all, ",")
}

// namesIn joins the field name of each entry of a list.
func namesIn(list reflect.Value) string {
	var names []string
	for _, entry := range list.Seq2() {
		names = append(names, indirect(entry).FieldByName("name").String())
	}
	return strings.Join(names, ",")
}

func typeName(v reflect.Value) string {
	if v = indirect(v); !v.IsValid() {
		return unset
	}
	return v.Type().String()
}

func functionName(function reflect.Value) string {
	name := runtime.FuncForPC(function.Pointer()).Name()
	switch {
	case strings.Contains(name, ".func"):
		return closure
	case strings.HasPrefix(name, "github.com/"):
		name = path.Base(name)
	}
	return strings.NewReplacer("(*", "", ")", "", "-fm", "").Replace(name)
}

// restClients returns those that a client of any type consists of.
func restClients(v reflect.Value) (clients []*rest.RESTClient) {
	v = indirect(v)
	if v.Kind() != reflect.Struct {
		return nil
	}
	if v.Type() == reflect.TypeFor[rest.RESTClient]() {
		return []*rest.RESTClient{(*rest.RESTClient)(v.Addr().UnsafePointer())}
	}
	for field, value := range v.Fields() {
		if field.Name != "parameterCodec" {
			clients = append(clients, restClients(value)...)
		}
	}
	return clients
}

// namespaceOf returns the namespace of a typed client, which may be wrapped.
func namespaceOf(client reflect.Value) string {
	client = indirect(client)
	if namespace := client.FieldByName("namespace"); namespace.IsValid() {
		return namespace.String()
	}
	return namespaceOf(client.Field(0))
}

// passesThrough reports whether the client's requests pass a transport or a function with that name.
func passesThrough(client kubernetes.Interface, name string) bool {
	transport := reflect.ValueOf(client.CoreV1().RESTClient().(*rest.RESTClient).Client.Transport)
	for transport.IsValid() && typeName(transport) != name {
		var next reflect.Value
		for field, value := range indirect(transport).Fields() {
			if field.Type.Kind() == reflect.Func && !value.IsNil() && functionName(value) == name {
				return true
			}
			if field.Type == reflect.TypeFor[http.RoundTripper]() {
				next = value
			}
		}
		transport = next
	}
	return transport.IsValid()
}

func indirect(v reflect.Value) reflect.Value {
	for v.Kind() == reflect.Pointer || v.Kind() == reflect.Interface {
		v = v.Elem()
	}
	return v
}

func addressable(v reflect.Value) reflect.Value {
	if v.CanAddr() {
		return v
	}
	copied := reflect.New(v.Type()).Elem()
	copied.Set(v)
	return copied
}

// exported lifts the limits that reflection puts on an unexported field.
func exported(field reflect.Value) reflect.Value {
	return reflect.NewAt(field.Type(), field.Addr().UnsafePointer()).Elem()
}

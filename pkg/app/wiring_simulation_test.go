package app

import (
	"context"
	"encoding/base64"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"github.com/spf13/pflag"
	"google.golang.org/grpc"
	"google.golang.org/grpc/test/bufconn"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/process"
	"github.com/csi-sidecars/external-provisioner/test/util/fakeapi"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

const (
	simulatedVersion = "v1.2.3"
	holderIdentity   = "identity-of-the-holder"
	holderPod        = "pod-of-the-holder"
	tokenPod         = "pod-of-the-token"
	tokenPodUID      = "uid-of-the-token"
	nodeKey          = "example.com/zone"
	ownZone          = "own-zone"
)

// simulation is the API server and the driver around one sidecar. It needs no sockets, so it also
// works in simulated time.
type simulation struct {
	csi.UnimplementedIdentityServer
	csi.UnimplementedControllerServer
	csi.UnimplementedNodeServer

	t      *testing.T
	setup  setup
	api    fakeapi.Transport
	server *grpc.Server
	// ctx is for the sidecar, and signal ends it as SIGTERM does.
	ctx    context.Context
	signal func()
	// isDown makes all requests to the API server fail.
	isDown atomic.Bool
	// clockSkew, if set before run, is how far the local clock is ahead of the API server's.
	clockSkew time.Duration
	wired     chan wiredSidecar

	mu        sync.Mutex
	userAgent string
	requests  []string
	// streamed has the resource of each streaming list.
	streamed []string
	erased   []string
}

// wiredSidecar has all parts of a running sidecar.
type wiredSidecar struct {
	*builder
	all        controllers
	simulation *simulation
}

func newSimulation(t *testing.T, s setup) *simulation {
	t.Helper()
	m := &simulation{t: t, setup: s, api: fakeapi.NewTransport(), server: grpc.NewServer(), wired: make(chan wiredSidecar, 1)}

	socket := bufconn.Listen(4096)
	csi.RegisterIdentityServer(m.server, m)
	csi.RegisterControllerServer(m.server, m)
	csi.RegisterNodeServer(m.server, m)
	go func() { _ = m.server.Serve(socket) }()
	t.Cleanup(m.server.Stop)

	ctx, cancel := context.WithCancelCause(klog.NewContext(context.Background(), klog.Logger{}))
	m.signal = func() { cancel(process.ErrSignal) }
	m.ctx = process.WithSimulation(ctx, &process.Simulation{
		API:        m,
		DialDriver: socket.DialContext,
		Holder:     simulatedHolder{},
		Wired: func(parts ...any) {
			m.wired <- wiredSidecar{builder: parts[0].(*builder), all: parts[1].(controllers), simulation: m}
		},
	})

	ownedAt := func(level int, name, kind string) metav1.ObjectMeta {
		owner := metav1.OwnerReference{APIVersion: "apps/v1", Kind: kind, Name: fmt.Sprint("level-", level+1), Controller: new(true)}
		return metav1.ObjectMeta{Namespace: values["NAMESPACE"], Name: name, OwnerReferences: []metav1.OwnerReference{owner}}
	}
	m.add(
		&corev1.Pod{ObjectMeta: ownedAt(0, values["POD_NAME"], "ReplicaSet")},
		&appsv1.ReplicaSet{ObjectMeta: ownedAt(1, "level-1", "Deployment")},
		fixture.Node(values["NODE_NAME"], map[string]string{nodeKey: ownZone}),
	)
	return m
}

func requireNoError(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func (m *simulation) add(objects ...fakeapi.Object) {
	m.t.Helper()
	for _, object := range objects {
		requireNoError(m.t, m.api.Tracker().Add(object))
	}
}

func (m *simulation) has(resource, name string) bool {
	return slices.ContainsFunc(m.api.Objects(resource), func(object fakeapi.Object) bool { return object.GetName() == name })
}

// run starts the sidecar until the test ends, and returns when its caches have synced.
func (m *simulation) run() wiredSidecar {
	m.t.Helper()
	o := m.setup.options(m.t)
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		if err := Run(m.ctx, o); err != nil {
			m.t.Errorf("the sidecar has failed: %v", err)
		}
	}()
	m.t.Cleanup(func() {
		m.signal()
		<-ended
	})

	select {
	case sidecar := <-m.wired:
		return sidecar
	case <-ended:
	case <-time.After(time.Minute):
	}
	m.t.Fatal("the sidecar hasn't started its controllers")
	return wiredSidecar{}
}

func (s setup) options(t *testing.T) *Options {
	t.Helper()
	account := t.TempDir()
	claims := fmt.Appendf(nil, `{"kubernetes.io": {"pod": {"name": %q, "uid": %q}}}`, tokenPod, tokenPodUID)
	token := "header." + base64.RawURLEncoding.EncodeToString(claims) + ".signature"
	requireNoError(t, os.WriteFile(filepath.Join(account, "token"), []byte(token), 0o600))
	requireNoError(t, os.WriteFile(filepath.Join(account, "namespace"), []byte(s.inputs[accountNamespace]), 0o600))

	o := NewOptions(ReadEnvironment(func(name string) string { return s.inputs[name] }, account))
	o.Version = simulatedVersion
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	o.AddFlags(flags)
	requireNoError(t, flags.Parse(s.arguments()))
	return o
}

func (m *simulation) RoundTrip(raw *http.Request) (*http.Response, error) {
	request, err := fakeapi.Parse(raw)
	if err != nil {
		return nil, err
	}
	if m.isDown.Load() {
		return nil, os.ErrDeadlineExceeded
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	m.userAgent, _, _ = strings.Cut(raw.UserAgent(), " ")
	m.requests = append(m.requests, request.Verb+" "+request.Resource.Resource)
	if request.IsStreamingList() {
		m.streamed = append(m.streamed, request.Resource.Resource)
	}
	response := m.api.Serve(raw.Context(), request, fakeapi.UpToDate{})
	response.Header.Set("Date", time.Now().Add(-m.clockSkew).UTC().Format(http.TimeFormat))
	return response, nil
}

func (m *simulation) requested() []string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Clone(m.requests)
}

type simulatedHolder struct{}

func (simulatedHolder) Identity() string     { return holderIdentity }
func (simulatedHolder) Pod() string          { return holderPod }
func (simulatedHolder) Replaces(string) bool { return false }

func (*simulation) Probe(context.Context, *csi.ProbeRequest) (*csi.ProbeResponse, error) {
	return &csi.ProbeResponse{}, nil
}

func (m *simulation) GetPluginInfo(context.Context, *csi.GetPluginInfoRequest) (*csi.GetPluginInfoResponse, error) {
	return &csi.GetPluginInfoResponse{Name: m.setup.driverName(), VendorVersion: "1"}, nil
}

func (m *simulation) GetPluginCapabilities(context.Context, *csi.GetPluginCapabilitiesRequest) (*csi.GetPluginCapabilitiesResponse, error) {
	response := &csi.GetPluginCapabilitiesResponse{}
	for name, number := range csi.PluginCapability_Service_Type_value {
		if m.setup.inputs[servicePrefix+name] == yes {
			service := &csi.PluginCapability_Service{Type: csi.PluginCapability_Service_Type(number)}
			response.Capabilities = append(response.Capabilities, &csi.PluginCapability{Type: &csi.PluginCapability_Service_{Service: service}})
		}
	}
	return response, nil
}

func (m *simulation) ControllerGetCapabilities(context.Context, *csi.ControllerGetCapabilitiesRequest) (*csi.ControllerGetCapabilitiesResponse, error) {
	response := &csi.ControllerGetCapabilitiesResponse{}
	for name, number := range csi.ControllerServiceCapability_RPC_Type_value {
		if m.setup.inputs[rpcPrefix+name] == yes {
			rpc := &csi.ControllerServiceCapability_RPC{Type: csi.ControllerServiceCapability_RPC_Type(number)}
			response.Capabilities = append(response.Capabilities, &csi.ControllerServiceCapability{Type: &csi.ControllerServiceCapability_Rpc{Rpc: rpc}})
		}
	}
	return response, nil
}

func (*simulation) NodeGetInfo(context.Context, *csi.NodeGetInfoRequest) (*csi.NodeGetInfoResponse, error) {
	return &csi.NodeGetInfoResponse{NodeId: "node-id", AccessibleTopology: zone(ownZone)}, nil
}

func zone(name string) *csi.Topology {
	return &csi.Topology{Segments: map[string]string{nodeKey: name}}
}

func (m *simulation) DeleteVolume(_ context.Context, request *csi.DeleteVolumeRequest) (*csi.DeleteVolumeResponse, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.erased = append(m.erased, request.VolumeId)
	return &csi.DeleteVolumeResponse{}, nil
}

func (m *simulation) erasedVolumes() []string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Compact(slices.Sorted(slices.Values(m.erased)))
}

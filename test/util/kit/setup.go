// Package kit configures the controllers that create and delete volumes, for their tests.
package kit

import (
	"cmp"
	"context"
	"net/http"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	snapshotclient "github.com/kubernetes-csi/external-snapshotter/client/v8/clientset/versioned"
	"github.com/prometheus/client_golang/prometheus"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/record"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/events"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/lookup"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/nodedeployment"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/operations"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/shared"
	"github.com/csi-sidecars/external-provisioner/pkg/process/trace"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/topology"
)

// Setup is the configuration of both controllers. Fields that are optional in the controllers are optional here.
type Setup struct {
	Settings provisioning.Settings
	Cache    lookup.Cache
	// BackgroundClient is for requests that no worker waits for. Default: Client.
	Client, BackgroundClient kubernetes.Interface
	Snapshots                snapshotclient.Interface
	Driver                   Driver
	Topologies               lookup.Topologies
	Translator               provisioning.Translator
	VACEnabled               func() bool
	Node                     *Node
	// DeletionClient is for the reads that confirm a deletion. Default: Client.
	DeletionClient kubernetes.Interface
	// ClockSkew is how far the local clock is ahead of the API server's.
	ClockSkew time.Duration
	// Observer is nil for none.
	Observer shared.Observer
	// Recorder gets all events.
	Recorder                     record.EventRecorder
	Tracer                       *trace.Tracer
	Registerer                   prometheus.Registerer
	Gate                         func(context.Context) error
	MayCall                      func() error
	CreateWorkers, DeleteWorkers int
	MaxCreatesPerSource          int
	RetryStart, RetryMax         time.Duration
	// Timeout is the timeout of CreateVolume if CreateTimeout is nil.
	Timeout       time.Duration
	CreateTimeout func(*csi.CreateVolumeRequest) time.Duration
	QuietEvents   bool
	Operations    *operations.Config
}

// Driver creates and deletes volumes.
type Driver interface {
	CreateVolume(ctx context.Context, req *csi.CreateVolumeRequest) (*csi.CreateVolumeResponse, error)
	DeleteVolume(ctx context.Context, req *csi.DeleteVolumeRequest) error
	OnReconnect(f func())
}

// UnknownNodes is for a fake lookup.Topologies to embed, which adds Require. It rules no node out.
type UnknownNodes struct{}

// CanRequire implements lookup.Topologies.
func (UnknownNodes) CanRequire(topology.Request) bool { return false }

// Reaches implements lookup.Topologies.
func (UnknownNodes) Reaches(context.Context, string, *corev1.VolumeNodeAffinity) (bool, error) {
	return true, nil
}

// Unreachable implements lookup.Topologies.
func (UnknownNodes) Unreachable([]*csi.Topology) bool { return false }

// Node makes the process the instance of one node.
type Node struct {
	Name             string
	Topology         *csi.Topology
	Contention       *nodedeployment.Contention
	Peers            nodedeployment.Peers
	Driver           nodedeployment.CapacityGetter
	ImmediateBinding bool
}

// Parts returns the parts that both controllers share.
func (s Setup) Parts() *shared.Parts {
	reader := &lookup.Reader{
		Client: s.Client, Snapshots: s.Snapshots, Cache: s.Cache, Settings: s.Settings, Topologies: s.Topologies, Translator: s.Translator, VACEnabled: s.VACEnabled,
		DeletionClient: s.DeletionClient, Clock: &cluster.ServerClock{},
	}
	if s.ClockSkew != 0 {
		date := time.Now().Add(-s.ClockSkew).UTC().Format(http.TimeFormat)
		reader.Clock.Observe(&http.Response{StatusCode: http.StatusOK, Header: http.Header{"Date": {date}}})
	}
	if s.Node != nil {
		reader.Node, reader.NodeTopology = s.Node.Name, s.Node.Topology
	}
	background := s.BackgroundClient
	if background == nil {
		background = s.Client
	}
	parts := shared.New(reader, events.NewRecorder(s.Recorder, s.Recorder), background, s.RetryStart, s.RetryMax)
	parts.Tracer, parts.Registerer, parts.Gate = s.Tracer, s.Registerer, s.Gate
	parts.Observer = cmp.Or[shared.Observer](s.Observer, shared.NoObserver{})
	parts.WithMigrated = func(ctx context.Context, _ bool) context.Context { return ctx }
	return parts
}

// Ownership returns the part that decides which claims the node serves. s.Node must not be nil.
func (s Setup) Ownership(parts *shared.Parts) *nodedeployment.Ownership {
	return &nodedeployment.Ownership{
		Reader: parts.Reader, Events: parts.Events, Contention: s.Node.Contention, Peers: s.Node.Peers, Driver: s.Node.Driver,
		ImmediateBinding: s.Node.ImmediateBinding, RetryStart: s.RetryStart,
	}
}

// TimeoutOf returns the timeout of a CreateVolume call.
func (s Setup) TimeoutOf(req *csi.CreateVolumeRequest) time.Duration {
	if s.CreateTimeout != nil {
		return s.CreateTimeout(req)
	}
	return s.Timeout
}

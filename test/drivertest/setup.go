package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/csiproxy"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// inspectDriver checks that the class is the driver's, and notes its topology and the volumes that it already has.
func (t *tester) inspectDriver(ctx context.Context) error {
	ctx, cancel := t.withPatience(ctx)
	defer cancel()
	info, err := csi.NewIdentityClient(t.driver).GetPluginInfo(ctx, &csi.GetPluginInfoRequest{})
	if err != nil {
		return fmt.Errorf("no driver answers at %s; start it, or correct CSI_ADDRESS: %w", t.address, err)
	}
	if want := t.manifest.class.Provisioner; want != info.GetName() {
		return fmt.Errorf("the class in %s has the provisioner %q, but the driver is %q", t.classFile, want, info.GetName())
	}
	t.Logf("%s %s", info.GetName(), info.GetVendorVersion())
	t.node = "node." + strings.ToLower(info.GetName())
	if t.segment, err = t.findSegment(ctx); err != nil {
		return err
	}
	if t.ledger.before, err = csiproxy.VolumeIDs(ctx, t.driver); err != nil {
		t.Logf("only the answers to calls are checked, because there is no list: %v", err)
	}
	return nil
}

// findSegment returns where the volumes are to be created, or nil if the driver or the class has no topology.
func (t *tester) findSegment(ctx context.Context) (map[string]string, error) {
	plugin, err := csi.NewIdentityClient(t.driver).GetPluginCapabilities(ctx, &csi.GetPluginCapabilitiesRequest{})
	if err != nil {
		return nil, fmt.Errorf("GetPluginCapabilities: %w", err)
	}
	if !slices.ContainsFunc(plugin.GetCapabilities(), func(c *csi.PluginCapability) bool {
		return c.GetService().GetType() == csi.PluginCapability_Service_VOLUME_ACCESSIBILITY_CONSTRAINTS
	}) {
		return nil, nil
	}
	if segment := t.manifest.allowedSegment(); segment != nil {
		return segment, nil
	}
	segment, err := t.nodeSegment(ctx)
	if err == nil && segment == nil {
		t.Logf("the requests have no topology; if the driver needs one, add allowedTopologies to the class")
	}
	return segment, err
}

// nodeSegment returns the topology of the driver's node for a class with late binding, else nil. A process that serves
// only the controller service is not asked for it.
func (t *tester) nodeSegment(ctx context.Context) (map[string]string, error) {
	if !t.manifest.bindsLate() {
		return nil, nil
	}
	client := csi.NewNodeClient(t.driver)
	var node *csi.NodeGetInfoResponse
	_, err := client.NodeGetCapabilities(ctx, &csi.NodeGetCapabilitiesRequest{})
	if err == nil {
		node, err = client.NodeGetInfo(ctx, &csi.NodeGetInfoRequest{})
	}
	if err != nil && status.Code(err) != codes.Unimplemented {
		return nil, fmt.Errorf("the node service gives no topology; add allowedTopologies to the class: %w", err)
	}
	if segment := node.GetAccessibleTopology().GetSegments(); len(segment) > 0 {
		return segment, nil
	}
	return nil, nil
}

// start starts the control plane with the user's objects, the proxy and csi-provisioner.
func (t *tester) start(ctx context.Context) (err error) {
	if t.cluster == nil {
		// Not in t.dir, which is kept after a failure: etcd has the Secrets.
		if t.cluster, err = cluster.Start(ctx, cluster.Options{Logf: t.Logf}); err != nil {
			return err
		}
		t.stops = append(t.stops, t.cluster.Stop)
	}
	if err := t.createObjects(ctx); err != nil {
		return err
	}
	stopProxy, err := csiproxy.Serve(t.socket(), t.driver, t.handle)
	if err != nil {
		return err
	}
	t.stops = append(t.stops, stopProxy)
	return t.startSidecar()
}

func (t *tester) createObjects(ctx context.Context) error {
	core, storage := t.cluster.Client().CoreV1(), t.cluster.Client().StorageV1()
	errs := []error{
		t.createNamespace(ctx, t.namespace()),
		create(ctx, storage.StorageClasses().Create, t.manifest.class),
		create(ctx, core.Nodes().Create, fixture.Node(t.node, t.segment)),
		create(ctx, storage.CSINodes().Create, fixture.CSINode(t.node, t.manifest.class.Provisioner, t.segment)),
	}
	for _, secret := range t.manifest.secrets {
		errs = append(errs, t.createNamespace(ctx, secret.Namespace))
		errs = append(errs, create(ctx, core.Secrets(secret.Namespace).Create, secret))
	}
	return errors.Join(errs...)
}

func (t *tester) createNamespace(ctx context.Context, name string) error {
	namespace := &corev1.Namespace{Name: name}
	if err := create(ctx, t.cluster.Client().CoreV1().Namespaces().Create, namespace); !apierrors.IsAlreadyExists(err) {
		return err
	}
	return nil
}

func create[T any](ctx context.Context, send func(context.Context, T, metav1.CreateOptions) (T, error), object T) error {
	_, err := send(ctx, object, metav1.CreateOptions{})
	return err
}

func (t *tester) startSidecar() error {
	// The user's arguments come first: they must not lead around the proxy or to another cluster, nor keep a volume.
	args := slices.Concat([]string{"-v=2", "--retry-interval-max=10s"}, t.sidecarArgs, []string{
		"--csi-address=" + t.socket(), "--kubeconfig=" + t.cluster.Kubeconfig(), "--master=",
		"--leader-election-namespace=" + t.namespace(), "--delete-delay=0",
	})
	if t.segment == nil {
		args = append(args, "--feature-gates=Topology=false") // for a driver that announces it anyway
	}
	process, err := cluster.StartProcess(cluster.Command{
		Name: "csi-provisioner", Path: t.binary, Args: args, LogFile: filepath.Join(t.dir, "csi-provisioner.log"),
		Env: []string{"KUBECONFIG=" + t.cluster.Kubeconfig()},
	})
	if err == nil {
		t.sidecar = process
	}
	return err
}

// socket is that of the proxy.
func (t *tester) socket() string { return filepath.Join(t.dir, "csi.sock") }

// namespace has the claims and the Leases.
func (t *tester) namespace() string { return t.manifest.claim.Namespace }

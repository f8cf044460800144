//go:build node

package node

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	registration "k8s.io/kubelet/pkg/apis/pluginregistration/v1"

	"github.com/csi-sidecars/external-provisioner/test/memdriver"
)

const (
	zone = "topology.mem.csi/zone"
	mib  = 1 << 20
)

// serveDriver starts a driver that stores its volumes below a new directory, and returns both. The test fails if mounts or loop devices
// below the directory remain at its end.
func serveDriver(t *testing.T, cfg memdriver.Config) (*memdriver.Driver, string) {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Fatal("mounts and loop devices need root")
	}
	// Not t.TempDir, whose path is too long for a socket.
	dir, err := os.MkdirTemp("", "node") //nolint:usetesting // see above
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if left := remainingMounts(t, dir); left != "" {
			t.Errorf("remaining mounts and loop devices:\n%s", left)
			return
		}
		if err := os.RemoveAll(dir); err != nil {
			t.Error(err)
		}
	})
	cfg.Dir, cfg.Socket = filepath.Join(dir, "data"), filepath.Join(dir, "csi.sock")
	return memdriver.Serve(t, cfg), dir
}

// remainingMounts lists the mounts and loop devices of files below dir.
func remainingMounts(t *testing.T, dir string) string {
	t.Helper()
	text, err := os.ReadFile("/proc/self/mountinfo")
	if err != nil {
		t.Fatal(err)
	}
	var left strings.Builder
	for line := range strings.Lines(string(text)) {
		if strings.Contains(line, dir) {
			left.WriteString(line)
		}
	}
	files, err := filepath.Glob("/sys/block/loop*/loop/backing_file")
	if err != nil {
		t.Fatal(err)
	}
	for _, file := range files {
		backing, err := os.ReadFile(file)
		if err != nil && !errors.Is(err, os.ErrNotExist) && !errors.Is(err, syscall.ENXIO) && !errors.Is(err, syscall.ENODEV) {
			t.Fatal(err)
		}
		if strings.HasPrefix(string(backing), dir) {
			left.WriteString(file + " " + string(backing))
		}
	}
	return left.String()
}

// kubeletClient calls a driver as kubelet and the sidecars do.
type kubeletClient struct {
	t          *testing.T
	dir        string
	driver     *memdriver.Driver
	controller csi.ControllerClient
	node       csi.NodeClient
}

func newKubeletClient(t *testing.T, cfg memdriver.Config) *kubeletClient {
	t.Helper()
	d, dir := serveDriver(t, cfg)
	conn := dial(t, d.Socket())
	return &kubeletClient{t: t, dir: dir, driver: d, controller: csi.NewControllerClient(conn), node: csi.NewNodeClient(conn)}
}

func dial(t *testing.T, socket string) *grpc.ClientConn {
	t.Helper()
	conn, err := grpc.NewClient("unix:"+socket, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	return conn
}

func mountCapability(mode csi.VolumeCapability_AccessMode_Mode) *csi.VolumeCapability {
	return &csi.VolumeCapability{
		AccessType: &csi.VolumeCapability_Mount{Mount: &csi.VolumeCapability_MountVolume{}},
		AccessMode: &csi.VolumeCapability_AccessMode{Mode: mode},
	}
}

func blockCapability() *csi.VolumeCapability {
	return &csi.VolumeCapability{
		AccessType: &csi.VolumeCapability_Block{Block: &csi.VolumeCapability_BlockVolume{}},
		AccessMode: &csi.VolumeCapability_AccessMode{Mode: csi.VolumeCapability_AccessMode_SINGLE_NODE_WRITER},
	}
}

func writerCapability() *csi.VolumeCapability {
	return mountCapability(csi.VolumeCapability_AccessMode_SINGLE_NODE_WRITER)
}

func (h *kubeletClient) create(name string, bytes int64, capability *csi.VolumeCapability, source *csi.VolumeContentSource) string {
	h.t.Helper()
	answer, err := h.controller.CreateVolume(h.t.Context(), &csi.CreateVolumeRequest{
		Name: name, CapacityRange: &csi.CapacityRange{RequiredBytes: bytes},
		VolumeCapabilities: []*csi.VolumeCapability{capability}, VolumeContentSource: source,
	})
	if err != nil {
		h.t.Fatalf("create %s: %v", name, err)
	}
	return answer.GetVolume().GetVolumeId()
}

func (h *kubeletClient) staging(id string) string { return filepath.Join(h.dir, "staging", id) }

func (h *kubeletClient) target(id, pod string) string { return filepath.Join(h.dir, "pods", pod, id) }

// mount stages a volume and publishes it for a pod. It returns the target path.
func (h *kubeletClient) mount(id, pod string, capability *csi.VolumeCapability) string {
	h.t.Helper()
	if _, err := h.node.NodeStageVolume(h.t.Context(), &csi.NodeStageVolumeRequest{
		VolumeId: id, StagingTargetPath: h.staging(id), VolumeCapability: capability,
	}); err != nil {
		h.t.Fatalf("stage %s: %v", id, err)
	}
	if err := h.publish(id, pod, capability, nil); err != nil {
		h.t.Fatalf("publish %s: %v", id, err)
	}
	return h.target(id, pod)
}

func (h *kubeletClient) publish(id, pod string, capability *csi.VolumeCapability, more map[string]string) error {
	_, err := h.node.NodePublishVolume(h.t.Context(), &csi.NodePublishVolumeRequest{
		VolumeId: id, StagingTargetPath: h.staging(id), TargetPath: h.target(id, pod), VolumeCapability: capability, VolumeContext: more,
	})
	return err
}

func (h *kubeletClient) unmount(id, pod string) {
	h.t.Helper()
	h.unpublish(id, pod)
	if _, err := h.node.NodeUnstageVolume(h.t.Context(), &csi.NodeUnstageVolumeRequest{
		VolumeId: id, StagingTargetPath: h.staging(id),
	}); err != nil {
		h.t.Fatalf("unstage %s: %v", id, err)
	}
}

func (h *kubeletClient) unpublish(id, pod string) {
	h.t.Helper()
	if _, err := h.node.NodeUnpublishVolume(h.t.Context(), &csi.NodeUnpublishVolumeRequest{
		VolumeId: id, TargetPath: h.target(id, pod),
	}); err != nil {
		h.t.Fatalf("unpublish %s: %v", id, err)
	}
}

func (h *kubeletClient) delete(ids ...string) {
	h.t.Helper()
	for _, id := range ids {
		if _, err := h.controller.DeleteVolume(h.t.Context(), &csi.DeleteVolumeRequest{VolumeId: id}); err != nil {
			h.t.Fatalf("delete %s: %v", id, err)
		}
	}
}

func (h *kubeletClient) snapshot(name, id string) *csi.VolumeContentSource {
	h.t.Helper()
	answer, err := h.controller.CreateSnapshot(h.t.Context(), &csi.CreateSnapshotRequest{Name: name, SourceVolumeId: id})
	if err != nil {
		h.t.Fatalf("snapshot of %s: %v", id, err)
	}
	return &csi.VolumeContentSource{Type: &csi.VolumeContentSource_Snapshot{
		Snapshot: &csi.VolumeContentSource_SnapshotSource{SnapshotId: answer.GetSnapshot().GetSnapshotId()},
	}}
}

func cloneSource(id string) *csi.VolumeContentSource {
	return &csi.VolumeContentSource{Type: &csi.VolumeContentSource_Volume{
		Volume: &csi.VolumeContentSource_VolumeSource{VolumeId: id},
	}}
}

func writeFile(t *testing.T, path, text string) {
	t.Helper()
	file, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		t.Fatal(err)
	}
	_, err = file.WriteString(text)
	if err := errors.Join(err, file.Sync(), file.Close()); err != nil {
		t.Fatal(err)
	}
}

func wantPrefix(t *testing.T, path, want string) {
	t.Helper()
	file, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	got := make([]byte, len(want))
	_, err = file.Read(got)
	if err := errors.Join(err, file.Close()); err != nil {
		t.Fatal(err)
	}
	if !bytes.Equal(got, []byte(want)) {
		t.Errorf("%s starts with %q, want %q", path, got, want)
	}
}

func wantCode(t *testing.T, err error, want codes.Code) {
	t.Helper()
	if status.Code(err) != want {
		t.Errorf("got %v, want %s", err, want)
	}
}

func TestContentOfClonesAndRestores(t *testing.T) {
	t.Parallel()
	for kind, test := range map[string]struct {
		capability *csi.VolumeCapability
		file       func(target string) string
	}{
		"file system": {writerCapability(), func(target string) string { return filepath.Join(target, "file") }},
		"block":       {blockCapability(), func(target string) string { return target }},
	} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			h := newKubeletClient(t, memdriver.Config{})
			first := h.create("first", mib, test.capability, nil)
			file := test.file(h.mount(first, "a", test.capability))
			writeFile(t, file, "before")
			source := h.snapshot("snap", first)
			writeFile(t, file, "after!")
			restored := h.create("restored", mib, test.capability, source)
			cloned := h.create("cloned", 3*mib, test.capability, cloneSource(first))
			wantPrefix(t, test.file(h.mount(restored, "b", test.capability)), "before")
			wantPrefix(t, test.file(h.mount(cloned, "c", test.capability)), "after!")
			// Writes to a clone do not change its source.
			writeFile(t, test.file(h.target(cloned, "c")), "cloned")
			wantPrefix(t, file, "after!")
			h.unmount(first, "a")
			h.unmount(restored, "b")
			h.unmount(cloned, "c")
			h.delete(first, restored, cloned)
			if _, err := h.controller.DeleteSnapshot(t.Context(), &csi.DeleteSnapshotRequest{
				SnapshotId: source.GetSnapshot().GetSnapshotId(),
			}); err != nil {
				t.Fatal(err)
			}
			for _, folder := range []string{"volumes", "snapshots"} {
				if left, err := os.ReadDir(filepath.Join(h.dir, "data", folder)); err != nil || len(left) > 0 {
					t.Errorf("%s has %v, %v; want it empty", folder, left, err)
				}
			}
		})
	}
}

func deviceSize(t *testing.T, path string) int64 {
	t.Helper()
	file, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	end, err := file.Seek(0, 2)
	if err := errors.Join(err, file.Close()); err != nil {
		t.Fatal(err)
	}
	return end
}

func TestExpandDeviceInUse(t *testing.T) {
	t.Parallel()
	h := newKubeletClient(t, memdriver.Config{})
	id := h.create("v", mib, blockCapability(), nil)
	target := h.mount(id, "a", blockCapability())
	if got := deviceSize(t, target); got != mib {
		t.Errorf("%d bytes before, want %d", got, mib)
	}
	if _, err := h.controller.ControllerExpandVolume(t.Context(), &csi.ControllerExpandVolumeRequest{
		VolumeId: id, CapacityRange: &csi.CapacityRange{RequiredBytes: 2 * mib},
	}); err != nil {
		t.Fatal(err)
	}
	if _, err := h.node.NodeExpandVolume(t.Context(), &csi.NodeExpandVolumeRequest{VolumeId: id, VolumePath: target}); err != nil {
		t.Fatal(err)
	}
	if got := deviceSize(t, target); got != 2*mib {
		t.Errorf("%d bytes after, want %d", got, 2*mib)
	}
	h.unmount(id, "a")
	h.delete(id)
}

func TestAccessModes(t *testing.T) {
	t.Parallel()
	h := newKubeletClient(t, memdriver.Config{})
	only := mountCapability(csi.VolumeCapability_AccessMode_SINGLE_NODE_SINGLE_WRITER)
	one := h.create("one", mib, only, nil)
	wantCode(t, h.publish(one, "a", only, nil), codes.FailedPrecondition) // Not staged yet.
	h.mount(one, "a", only)
	wantCode(t, h.publish(one, "a", only, nil), codes.OK)
	wantCode(t, h.publish(one, "b", only, nil), codes.FailedPrecondition)
	_, err := h.controller.DeleteVolume(t.Context(), &csi.DeleteVolumeRequest{VolumeId: one})
	wantCode(t, err, codes.FailedPrecondition)
	h.unmount(one, "a")

	readers := mountCapability(csi.VolumeCapability_AccessMode_MULTI_NODE_READER_ONLY)
	many := h.create("many", mib, readers, nil)
	target := h.mount(many, "a", readers)
	wantCode(t, h.publish(many, "b", readers, nil), codes.OK)
	if err := os.WriteFile(filepath.Join(target, "f"), nil, 0o600); !errors.Is(err, syscall.EROFS) {
		t.Errorf("write to a read-only volume: %v, want %v", err, syscall.EROFS)
	}
	h.unpublish(many, "b")
	h.unmount(many, "a")
	h.delete(one, many)
}

func (h *kubeletClient) capacity() int64 {
	h.t.Helper()
	answer, err := h.controller.GetCapacity(h.t.Context(), &csi.GetCapacityRequest{
		AccessibleTopology: &csi.Topology{Segments: map[string]string{zone: "a"}},
	})
	if err != nil {
		h.t.Fatal(err)
	}
	return answer.GetAvailableCapacity()
}

func TestInlineVolumes(t *testing.T) {
	t.Parallel()
	h := newKubeletClient(t, memdriver.Config{Topology: map[string]string{zone: "a"}, CapacityBytes: 10 * mib})
	inline := map[string]string{"csi.storage.k8s.io/ephemeral": "true", "size": "4Mi"}
	wantCode(t, h.publish("csi-1", "a", writerCapability(), inline), codes.OK)
	wantCode(t, h.publish("csi-1", "a", writerCapability(), inline), codes.OK)
	writeFile(t, filepath.Join(h.target("csi-1", "a"), "f"), "x")
	if got := h.capacity(); got != 6*mib {
		t.Errorf("capacity of %d bytes, want %d", got, 6*mib)
	}
	inline["size"] = "7Mi"
	wantCode(t, h.publish("csi-2", "b", writerCapability(), inline), codes.ResourceExhausted)
	inline["size"] = "much"
	wantCode(t, h.publish("csi-2", "b", writerCapability(), inline), codes.InvalidArgument)
	h.unpublish("csi-1", "a")
	if got := h.capacity(); got != 10*mib {
		t.Errorf("capacity of %d bytes after the pod, want %d", got, 10*mib)
	}
	if left := h.driver.Volumes(); len(left) > 0 {
		t.Errorf("volumes left: %v", left)
	}
}

func TestDriverRestartKeepsVolumes(t *testing.T) {
	t.Parallel()
	h := newKubeletClient(t, memdriver.Config{Topology: map[string]string{zone: "a"}})
	id := h.create("v", mib, writerCapability(), nil)
	file := filepath.Join(h.mount(id, "a", writerCapability()), "f")
	writeFile(t, file, "kept")
	restored := h.create("restored", mib, writerCapability(), h.snapshot("snap", id))
	h.driver.Stop()
	next := memdriver.Serve(t, memdriver.Config{
		Topology: map[string]string{zone: "a"}, Socket: h.driver.Socket(), Dir: filepath.Join(h.dir, "data"),
	})
	conn := dial(t, next.Socket())
	h.controller, h.node = csi.NewControllerClient(conn), csi.NewNodeClient(conn)
	if got := len(next.Volumes()); got != 2 {
		t.Errorf("%d volumes after a restart, want 2", got)
	}
	if again := h.create("v", mib, writerCapability(), nil); again != id {
		t.Errorf("the same request made %s, want %s", again, id)
	}
	wantPrefix(t, file, "kept")
	h.unmount(id, "a")
	h.delete(id, restored)
	if other := h.create("w", mib, writerCapability(), nil); other == id || other == restored {
		t.Errorf("id %s is used again", other)
	}
}

func TestDriverRegistration(t *testing.T) {
	t.Parallel()
	folder, err := os.MkdirTemp("", "reg") //nolint:usetesting // the path of a socket must be short
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(folder) })
	h := newKubeletClient(t, memdriver.Config{Registration: folder})
	client := registration.NewRegistrationClient(dial(t, filepath.Join(folder, memdriver.DefaultName+"-reg.sock")))
	info, err := client.GetInfo(t.Context(), &registration.InfoRequest{})
	if err != nil {
		t.Fatal(err)
	}
	if info.GetType() != "CSIPlugin" || info.GetName() != memdriver.DefaultName || info.GetEndpoint() != h.driver.Socket() {
		t.Errorf("registration info %v", info)
	}
	if done, err := h.driver.Registered(); done || err != nil {
		t.Errorf("registered before the notification of kubelet: %t, %v", done, err)
	}
	for _, answer := range []*registration.RegistrationStatus{{Error: "no such version"}, {PluginRegistered: true}} {
		if _, err := client.NotifyRegistrationStatus(t.Context(), answer, grpc.WaitForReady(true)); err != nil {
			t.Fatal(err)
		}
		done, err := h.driver.Registered()
		if done != answer.GetPluginRegistered() || (err == nil) != done {
			t.Errorf("after %v: registered %t, error %v", answer, done, err)
		}
	}
	begin := time.Now()
	h.driver.Stop()
	if _, err := os.Stat(filepath.Join(folder, memdriver.DefaultName+"-reg.sock")); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the socket exists %s after the driver stopped: %v", time.Since(begin), err)
	}
}

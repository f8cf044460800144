package sweep

import (
	"context"
	"path"
	"strings"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
)

const (
	driverName  = "sweep.example.com"
	topologyKey = driverName + "/node"
	olderFile   = "older"
)

// volume is a disk or a directory. Its place is its key in the storage system.
type volume struct {
	files    []string
	names    []string // These are the names under which a report could mention it.
	wasBound bool
	// retainedBy is a PV that had Retain when it was removed.
	retainedBy *pv
	// unavoidablyReleased is set if it got a PV before the sidecar could know that the PVC was gone.
	unavoidablyReleased bool
}

// deletion is one call of DeleteVolume.
type deletion struct {
	sender *process
	sent   time.Time
	// isCleanup is set if the volume had no PV.
	isCleanup bool
	// overtaken is set if the driver has carried out a later call first.
	overtaken bool
}

// placeOfHandle returns the directory in an NFS handle. Any other handle is a place itself.
func placeOfHandle(handle string) string {
	if parts := strings.Split(handle, "#"); len(parts) > 2 {
		return parts[2]
	}
	return handle
}

func placeOf(v *pv) string {
	if v.Spec.NFS != nil {
		return path.Base(v.Spec.NFS.Path)
	}
	return placeOfHandle(v.Spec.CSI.VolumeHandle)
}

// driver serves one process. Unlike memdriver, it doesn't serialize the calls for a volume, and
// finishes each call even if its caller is gone.
type driver struct {
	csi.UnimplementedIdentityServer
	csi.UnimplementedControllerServer
	csi.UnimplementedNodeServer
	*process
}

func (driver) Probe(context.Context, *csi.ProbeRequest) (*csi.ProbeResponse, error) {
	return &csi.ProbeResponse{}, nil
}

func (driver) GetPluginInfo(context.Context, *csi.GetPluginInfoRequest) (*csi.GetPluginInfoResponse, error) {
	return &csi.GetPluginInfoResponse{Name: driverName, VendorVersion: "1"}, nil
}

func (d driver) GetPluginCapabilities(context.Context, *csi.GetPluginCapabilitiesRequest) (*csi.GetPluginCapabilitiesResponse, error) {
	services := []csi.PluginCapability_Service_Type{csi.PluginCapability_Service_CONTROLLER_SERVICE}
	if d.w.story.onNodes {
		services = append(services, csi.PluginCapability_Service_VOLUME_ACCESSIBILITY_CONSTRAINTS)
	}
	response := &csi.GetPluginCapabilitiesResponse{}
	for _, service := range services {
		response.Capabilities = append(response.Capabilities, &csi.PluginCapability{
			Type: &csi.PluginCapability_Service_{Service: &csi.PluginCapability_Service{Type: service}},
		})
	}
	return response, nil
}

func (driver) ControllerGetCapabilities(context.Context, *csi.ControllerGetCapabilitiesRequest) (*csi.ControllerGetCapabilitiesResponse, error) {
	response := &csi.ControllerGetCapabilitiesResponse{}
	for _, rpc := range []csi.ControllerServiceCapability_RPC_Type{
		csi.ControllerServiceCapability_RPC_CREATE_DELETE_VOLUME,
		csi.ControllerServiceCapability_RPC_PUBLISH_UNPUBLISH_VOLUME,
		csi.ControllerServiceCapability_RPC_CREATE_DELETE_SNAPSHOT,
		csi.ControllerServiceCapability_RPC_CLONE_VOLUME,
	} {
		response.Capabilities = append(response.Capabilities, &csi.ControllerServiceCapability{
			Type: &csi.ControllerServiceCapability_Rpc{Rpc: &csi.ControllerServiceCapability_RPC{Type: rpc}},
		})
	}
	return response, nil
}

func (driver) GetCapacity(context.Context, *csi.GetCapacityRequest) (*csi.GetCapacityResponse, error) {
	return &csi.GetCapacityResponse{AvailableCapacity: 1 << 40}, nil
}

func (d driver) NodeGetInfo(context.Context, *csi.NodeGetInfoRequest) (*csi.NodeGetInfoResponse, error) {
	return &csi.NodeGetInfoResponse{NodeId: d.pod, AccessibleTopology: d.topology()}, nil
}

func (d driver) topology() *csi.Topology {
	return &csi.Topology{Segments: map[string]string{topologyKey: d.pod}}
}

func (d driver) CreateVolume(_ context.Context, request *csi.CreateVolumeRequest) (*csi.CreateVolumeResponse, error) {
	w := d.w
	w.mu.Lock()
	defer w.mu.Unlock()

	created := d.volumeFor(request)
	place := placeOfHandle(created.VolumeId)
	err := d.exchange("CreateVolume", created.VolumeId, func() {
		if w.storage[place] == nil {
			w.storage[place] = &volume{}
		}
		w.storage[place].names = append(w.storage[place].names, request.Name)
		w.sleep(w.createTime)
	})
	d.answered[request.Name] = w.api.Version()
	return &csi.CreateVolumeResponse{Volume: created}, err
}

// volumeFor names the volume as the NFS driver does for subDir, as SeaweedFS does for path, and as
// LINSTOR does for usePvcName.
func (d driver) volumeFor(request *csi.CreateVolumeRequest) *csi.Volume {
	v := &csi.Volume{
		VolumeId:      "disk-" + request.Name,
		CapacityBytes: request.CapacityRange.RequiredBytes,
		ContentSource: request.VolumeContentSource,
	}
	if d.w.tooSmall {
		v.CapacityBytes /= 2
	}

	parameters := request.Parameters
	claim := parameters["csi.storage.k8s.io/pvc/name"]
	switch {
	case parameters["subDir"] != "":
		directory := strings.ReplaceAll(parameters["subDir"], "${pvc.metadata.name}", claim)
		v.VolumeId = "filer#export#" + directory + "#" + request.Name + "#"
		v.VolumeContext = nfs(directory)
	case parameters["path"] != "":
		v.VolumeId = parameters["path"]
		v.VolumeContext = map[string]string{"path": v.VolumeId}
	case parameters["diskName"] != "":
		v.VolumeId = parameters["diskName"]
	case parameters["usePvcName"] != "":
		v.VolumeId = claim
	case d.w.story.onNodes:
		v.VolumeId = d.pod + "-" + request.Name
		v.AccessibleTopology = []*csi.Topology{d.topology()}
	}
	return v
}

func (d driver) DeleteVolume(_ context.Context, request *csi.DeleteVolumeRequest) (*csi.DeleteVolumeResponse, error) {
	w := d.w
	w.mu.Lock()
	defer w.mu.Unlock()

	place := placeOfHandle(request.VolumeId)
	call := &deletion{sender: d.process, sent: time.Now(), isCleanup: !w.hasPV(place)}
	known := d.knowledge()
	refused := w.refusesDeletion
	onOtherNode := w.story.onNodes && !strings.HasPrefix(place, d.pod)
	err := d.exchange("DeleteVolume", request.VolumeId, func() {
		if refused || onOtherNode {
			return
		}
		call.overtaken = w.erasing[place] != nil && w.erasing[place].sent.After(call.sent)
		w.erasing[place] = call
		w.checkErasure(place, known)
		w.deleting[place]++
		w.sleep(w.deleteTime)
		w.deleting[place]--
		w.checkErasure(place, known)
		w.logf("storage: %s is erased", place)
		delete(w.storage, place)
		w.noteErasure(place)
	})
	if refused {
		err = errFailed
	}
	return &csi.DeleteVolumeResponse{}, err
}

package sweep

import (
	"cmp"
	"context"
	"fmt"
	"path"
	"strings"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

const (
	driverName  = "sweep.example.com"
	otherDriver = "other.example.com"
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
	// savedForWaitingPVC is set if it got a PV before the sidecar could know that the PVC was gone.
	savedForWaitingPVC bool
}

// deletion is one call of DeleteVolume.
type deletion struct {
	sender *process
	sent   time.Time
	known  knowledge
	// isCleanup is set if the volume had no PV.
	isCleanup bool
	// overtaken is set if the driver has carried out a later call first.
	overtaken bool
	// rivalsPV is the version of the PV that external-provisioner has sent the call for, or nil if a sidecar has sent it.
	rivalsPV *pv
	// isDueUnderRival is set if that PV was released, or got the policy Delete, too late for a shield.
	isDueUnderRival bool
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
	if d.w.story.onNodes || d.w.story.family.publishesCapacity {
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
		csi.ControllerServiceCapability_RPC_GET_CAPACITY,
	} {
		response.Capabilities = append(response.Capabilities, &csi.ControllerServiceCapability{
			Type: &csi.ControllerServiceCapability_Rpc{Rpc: &csi.ControllerServiceCapability_RPC{Type: rpc}},
		})
	}
	return response, nil
}

func (d driver) GetCapacity(_ context.Context, request *csi.GetCapacityRequest) (*csi.GetCapacityResponse, error) {
	w := d.w
	if !w.story.family.publishesCapacity { // A node asks before it takes a PVC.
		time.Sleep(w.story.capacityTime)
		return &csi.GetCapacityResponse{AvailableCapacity: 1 << 40}, nil
	}
	w.mu.Lock()
	defer w.mu.Unlock()

	d.firstPoll = cmp.Or(d.firstPoll, time.Now())
	zone := request.GetAccessibleTopology().GetSegments()[topologyKey]
	var room int64
	err := d.exchange("GetCapacity", zone, func() { room = w.room(request.Parameters, zone) })
	switch {
	case hasTypo(request.Parameters):
		err = errTypo
		d.refusals = append(d.refusals, time.Now())
	case w.refusesCapacity:
		err = errFailed
	}
	if err != nil && !w.classReplaced.IsZero() {
		w.failedSinceReplacement[zone] = true
	}
	return &csi.GetCapacityResponse{AvailableCapacity: room, MaximumVolumeSize: wrapperspb.Int64(room / 2)}, err
}

func (d driver) NodeGetInfo(context.Context, *csi.NodeGetInfoRequest) (*csi.NodeGetInfoResponse, error) {
	return &csi.NodeGetInfoResponse{NodeId: d.pod, AccessibleTopology: topologyOf(d.pod)}, nil
}

func topologyOf(zone string) *csi.Topology {
	return &csi.Topology{Segments: map[string]string{topologyKey: zone}}
}

func (d driver) CreateVolume(_ context.Context, request *csi.CreateVolumeRequest) (*csi.CreateVolumeResponse, error) {
	w := d.w
	w.mu.Lock()
	defer w.mu.Unlock()

	if err := w.authenticate("CreateVolume", request.Secrets); err != nil {
		return nil, err
	}
	created := d.volumeFor(request)
	place := placeOfHandle(created.VolumeId)
	var refusal error
	err := d.exchange("CreateVolume", created.VolumeId, func() {
		if w.storage[place] == nil {
			refusal = w.beginCopy(request)
			if refusal != nil {
				return
			}
			w.storage[place] = &volume{}
		}
		w.storage[place].names = append(w.storage[place].names, request.Name)
		w.sleep(w.createTime)
		w.endCopy(request)
	})
	d.answered[request.Name] = w.api.Version()
	return &csi.CreateVolumeResponse{Volume: created}, cmp.Or(err, refusal)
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
	case parameters["reuseAccessPoint"] != "":
		v.VolumeId = accessPointOf(claim)
	case d.w.story.family.publishesCapacity: // These stories always select the first node.
		v.AccessibleTopology = []*csi.Topology{topologyOf(firstPod)}
		v.VolumeId = firstPod + "-" + request.Name
	case d.w.story.onNodes:
		v.VolumeId = d.pod + "-" + request.Name
		v.AccessibleTopology = []*csi.Topology{topologyOf(d.pod)}
	}
	return v
}

// accessPointOf returns a handle that depends on the PVC's name without showing it, as with EFS.
func accessPointOf(claim string) string { return fmt.Sprintf("fsap-%x", xxhash.Sum64String(claim)) }

func (d driver) DeleteVolume(_ context.Context, request *csi.DeleteVolumeRequest) (*csi.DeleteVolumeResponse, error) {
	w := d.w
	w.mu.Lock()
	defer w.mu.Unlock()

	if err := w.authenticate("DeleteVolume", request.Secrets); err != nil {
		return nil, err
	}
	place := placeOfHandle(request.VolumeId)
	call := &deletion{sender: d.process, sent: time.Now(), known: d.knowledge(), isCleanup: !w.hasPV(place)}
	w.checkUnshielded(request.VolumeId)
	var refusal error
	if w.refusesDeletion {
		refusal = errFailed
	}
	onOtherNode := w.story.onNodes && !strings.HasPrefix(place, d.pod)
	err := d.exchange("DeleteVolume", request.VolumeId, func() {
		w.noteDeleteCall(place, call)
		if w.abortsRepeats && w.deleting[place] > 0 {
			refusal = errRunning
		}
		if refusal == nil && !onOtherNode {
			w.erase(place, call)
		}
	})
	return &csi.DeleteVolumeResponse{}, cmp.Or(refusal, err)
}

// erase carries out a DeleteVolume.
func (w *world) erase(place string, call *deletion) {
	call.overtaken = w.erasing[place] != nil && w.erasing[place].sent.After(call.sent)
	w.erasing[place] = call
	if call.rivalsPV != nil {
		w.checkPromises(place, call)
	}
	w.checkErasure(place, call.known)
	w.deleting[place]++
	w.sleep(w.deleteTime)
	w.deleting[place]--
	w.checkErasure(place, call.known)
	w.logf("storage: %s is erased", place)
	delete(w.storage, place)
	w.noteErasure(place)
}

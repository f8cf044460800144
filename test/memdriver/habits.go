package memdriver

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"
)

// Habits imitate drivers that bend the CSI specification. The zero value has none. A Rule that matches a call replaces
// the delays and refusals of habits.
type Habits struct {
	// MessageBeforeError sends an empty response message before each error status of the controller service.
	MessageBeforeError bool
	// WrongParameters make CreateVolume fail with InvalidArgument if the request has them.
	WrongParameters map[string]string
	// AbortedByDefault answers Aborted instead, and for SoldOut, as if the driver was busy.
	AbortedByDefault bool
	// UnavailableByDefault answers Unavailable instead.
	UnavailableByDefault bool
	// AlternateAlreadyExists answers AlreadyExists instead to every second call for a name.
	AlternateAlreadyExists bool
	// UnreachableParameters make each CreateVolume that has them time out, like a wrong server address.
	UnreachableParameters map[string]string
	// SoldOut is a segment. CreateVolume for a new volume fails with Unavailable if it is the most preferred one.
	SoldOut map[string]string
	// Full is a segment. If it is the most preferred one, the first CreateVolume for a name times out, and the others
	// fail with ResourceExhausted.
	Full map[string]string
	// Throttle is the least time between calls of CreateVolume. An earlier call fails with Aborted and starts it anew.
	Throttle time.Duration
	// RequiredSecret is a key without which CreateVolume and DeleteVolume fail with InvalidArgument.
	RequiredSecret string
	// SkipDeleteWithoutSecret is a key without which DeleteVolume answers OK and deletes nothing.
	SkipDeleteWithoutSecret string
	// DeletingTime is how long DeleteVolume takes if there is something to delete. The data goes at the end, also if the
	// call was cut off. Meanwhile a second call for the volume fails with Aborted, but CreateVolume for another name in its
	// directory is not held back.
	DeletingTime time.Duration
	// LookUpThenCreate is how long the backend takes to create a volume, which is not found by its name until then. The
	// lock on the name ends with Stop, so a call after a restart creates a second volume.
	LookUpThenCreate time.Duration
	// MakingTime is how long the backend works on a volume, also if the call is cut off or the driver restarts. Each
	// CreateVolume for it waits that long. A change applies to the volumes in the making: zero finishes them.
	MakingTime time.Duration
	// LockWhileMaking keeps the name locked when such a call is cut off, so that further calls fail with Aborted.
	LockWhileMaking bool

	// SameSegmentOnly answers AlreadyExists if the volume of a name is not in the most preferred segment. By default
	// it may be in any requisite one. Other parameters are AlreadyExists in both cases.
	SameSegmentOnly bool
	// NameOnly returns the volume of a name whatever else the request says.
	NameOnly bool
	// NameLength is the number of characters of a name that count. The volume whose name begins with the same ones is
	// returned, whatever else the request says. Zero: all count.
	NameLength int
	// NamesPerSegment looks for a name only in the most preferred segment, so another one gets a second volume.
	NamesPerSegment bool
	// CopyBesideSource puts a clone or a restored snapshot into the segment of its source volume, whatever is asked for.
	CopyBesideSource bool
	// SourceFirst answers NotFound if the source is gone, even if the copy exists.
	SourceFirst bool
	// SourceOnlyWhenNew omits the content source from the answer if the volume existed already.
	SourceOnlyWhenNew bool
	// CopyAtEachCall copies the files of the source over those of the volume at each CreateVolume, also if the volume or
	// its directory exists. It needs Config.Dir.
	CopyAtEachCall bool

	// DirectoryParameter is the key of a parameter that names the directory of a volume. In its value,
	// ${pvc.metadata.namespace}, ${pvc.metadata.name} and ${pv.metadata.name} stand for what --extra-create-metadata
	// sends, and so do ${.PVC.namespace}, ${.PVC.name} and ${.PV.name}. The ID has the directory and the volume's name.
	// DeleteVolume erases all volumes in the directory of the ID. The parameters server and source play no part, so two
	// values of them are two names of one server.
	DirectoryParameter string
	// DirectoryAttributes returns the parameters, such as server and share, as attributes of the volume. That of
	// DirectoryParameter has its placeholders filled in.
	DirectoryAttributes bool
	// NestedDirectories makes the directories real paths in one export, so DeleteVolume also erases the volumes below its
	// own. The ID is that of the NFS driver, filer#export#<directory>#<name>#, and "/" is the whole export.
	NestedDirectories bool
	// HandleIsDirectory makes the directory itself the ID, so all requests for it get the same one.
	HandleIsDirectory bool
	// HandleNamesAccount makes the directory a share of the account in the parameter storageAccount, or of one that the
	// driver chooses. The ID is group#<account>#<share>##<name>#<namespace>.
	HandleNamesAccount bool
	// HandleHidesDirectory makes a volume an access point, whose ID tells neither its directory nor its name:
	// <fileSystemId>::fsap-<digits>. The directory lies below the parameter basePath, and gets a suffix of its own unless
	// the parameter ensureUniqueDirectory is "false".
	HandleHidesDirectory bool
	// DeleteKeepsDirectory makes DeleteVolume remove only its own volume, and no file.
	DeleteKeepsDirectory bool
	// SecondDeleteFails answers Internal to DeleteVolume if the directory is gone.
	SecondDeleteFails bool
	// ArchiveOnDelete keeps a deleted directory as an archive, which the next DeleteVolume of that directory removes first.
	// It needs Config.Dir.
	ArchiveOnDelete bool
	// ArchiveParameter is the key of a parameter whose value "archive" does that only for the volumes that have it.
	ArchiveParameter string

	// ParentParameter is the key of a parameter that names what a volume lies in, such as a pool or a parent directory. The
	// ID begins with its value, with the placeholders of DirectoryParameter filled in. Such volumes share nothing.
	ParentParameter string
	// CommonAttributes are attributes that all volumes have, such as one server. Such volumes share nothing.
	CommonAttributes map[string]string

	// AlwaysTopology announces VOLUME_ACCESSIBILITY_CONSTRAINTS also without Config.Topology, when volumes have none.
	AlwaysTopology bool
	// ControllerOnly serves no node service, so NodeGetInfo is Unimplemented. A change is used by the next Start.
	ControllerOnly bool

	// ListExtra are the IDs of volumes that ListVolumes has although the driver did not create them, like boot disks.
	ListExtra []string
	// ListOmit are the IDs of volumes that ListVolumes lacks, like those without a PersistentVolume.
	ListOmit []string
	// ListAttachedOnly omits the volumes that are published to no node.
	ListAttachedOnly bool
	// ListPrefix precedes each ID in ListVolumes, so that it differs from the volume handle.
	ListPrefix string
	// ListWithoutPaging makes ListVolumes fail if there are more volumes than max_entries.
	ListWithoutPaging bool
}

// history is what habits remember of earlier calls. The Driver's lock guards it.
type history struct {
	refused    map[string]int // calls by volume name
	lastCreate time.Time
}

// habitRule returns the rule that the habits give for the call. The lock is held.
func (d *Driver) habitRule(call Call) Rule {
	h, request := d.cfg.Habits, call.Create()
	needsSecret := h.RequiredSecret != "" && (request != nil || call.Delete() != nil)
	if needsSecret && !slices.Contains(call.SecretKeys, h.RequiredSecret) {
		return Rule{Code: codes.InvalidArgument, Message: "the secrets lack " + h.RequiredSecret}
	}
	if call.Delete() != nil {
		return d.deletionRule(call)
	}
	if request == nil {
		return Rule{}
	}
	idle := call.Begin.Sub(d.history.lastCreate)
	d.history.lastCreate = call.Begin
	if idle < h.Throttle {
		return Rule{Code: codes.Aborted, Message: "too many requests"}
	}
	exists := d.store.volumeFor(h, request) != nil
	if rule, refused := h.refusal(request, exists, d.history.refused[call.Key]); refused {
		d.history.refused[call.Key]++
		return rule
	}
	if h.LookUpThenCreate > 0 && !exists {
		return Rule{Lag: h.LookUpThenCreate}
	}
	return Rule{awaitsVolume: h.MakingTime > 0}
}

// deletionRule is habitRule for DeleteVolume.
func (d *Driver) deletionRule(call Call) Rule {
	h := d.cfg.Habits
	if h.SkipDeleteWithoutSecret != "" && !slices.Contains(call.SecretKeys, h.SkipDeleteWithoutSecret) {
		return Rule{Skip: true}
	}
	if h.DeletingTime > 0 && len(d.store.volumesAt(call.Key)) > 0 {
		return Rule{Delay: h.DeletingTime}
	}
	return Rule{}
}

// refusal returns how the request fails, if it does. before is the number of earlier refusals of its name.
func (h Habits) refusal(request *csi.CreateVolumeRequest, exists bool, before int) (Rule, bool) {
	segment := mostPreferred(request)
	wrong := agree(h.WrongParameters, request.GetParameters())
	full, soldOut := !exists && agree(h.Full, segment), !exists && agree(h.SoldOut, segment)
	switch {
	case wrong && h.AlternateAlreadyExists && before%2 == 1:
		return Rule{Code: codes.AlreadyExists, Message: "the name was used before"}, true
	case wrong:
		return Rule{Code: h.defaultCode(codes.InvalidArgument), Message: "wrong parameters"}, true
	case agree(h.UnreachableParameters, request.GetParameters()), full && before == 0:
		return Rule{Hang: true}, true
	case full:
		return Rule{Code: codes.ResourceExhausted, Message: "the segment is full"}, true
	case soldOut:
		return Rule{Code: h.defaultCode(codes.Unavailable), Message: "the segment is sold out"}, true
	}
	return Rule{}, false
}

// defaultCode returns the code that the driver answers in place of the fitting one.
func (h Habits) defaultCode(fitting codes.Code) codes.Code {
	switch {
	case h.AbortedByDefault:
		return codes.Aborted
	case h.UnavailableByDefault:
		return codes.Unavailable
	}
	return fitting
}

// awaitVolume waits until the backend has made the volume. Without a lock it waits no longer than the caller.
func (d *Driver) awaitVolume(ctx, life context.Context, id string) error {
	for {
		d.mu.Lock()
		h, changed, volume := d.cfg.Habits, d.changed, d.store.volumes[id]
		var left time.Duration
		if volume != nil {
			left = h.MakingTime - time.Since(volume.Created)
		}
		d.mu.Unlock()
		if volume == nil {
			return status.Error(codes.Internal, "the volume has vanished in the making")
		}
		if left <= 0 {
			return nil
		}
		gaveUp := ctx.Done()
		if h.LockWhileMaking {
			gaveUp = nil
		}
		select {
		case <-changed:
		case <-time.After(left):
		case <-gaveUp:
			return status.FromContextError(ctx.Err()).Err()
		case <-life.Done():
			return errGoingAway
		}
	}
}

// listed returns what ListVolumes shows of the volumes, sorted by ID. It changes the slice.
func (h Habits) listed(volumes []Volume, maxEntries int32) ([]Volume, error) {
	volumes = slices.DeleteFunc(volumes, func(v Volume) bool {
		return slices.Contains(h.ListOmit, v.ID) || h.ListAttachedOnly && len(v.Published) == 0
	})
	for _, id := range h.ListExtra {
		volumes = append(volumes, Volume{ID: id, Name: id})
	}
	if h.ListWithoutPaging && maxEntries > 0 && len(volumes) > int(maxEntries) {
		return nil, status.Error(codes.Aborted, "more volumes than max_entries")
	}
	for i := range volumes {
		volumes[i].ID = h.ListPrefix + volumes[i].ID
	}
	slices.SortFunc(volumes, func(a, b Volume) int { return strings.Compare(a.ID, b.ID) })
	return volumes, nil
}

// controllerService describes the controller service with handlers for streams. On the wire they are the same as unary
// handlers, which cannot send both a message and an error.
func (d *Driver) controllerService() *grpc.ServiceDesc {
	service := csi.Controller_ServiceDesc
	service.Methods = nil
	for _, method := range csi.Controller_ServiceDesc.Methods {
		handle := func(server any, stream grpc.ServerStream) error {
			answer, err := method.Handler(server, stream.Context(), stream.RecvMsg, d.intercept)
			if err == nil {
				return stream.SendMsg(answer)
			}
			if d.config().Habits.MessageBeforeError {
				_ = stream.SendMsg(&emptypb.Empty{}) // fails only if the caller has gone
			}
			return err
		}
		service.Streams = append(service.Streams, grpc.StreamDesc{StreamName: method.MethodName, Handler: handle})
	}
	return &service
}

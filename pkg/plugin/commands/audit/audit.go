package audit

// This file compares the volumes that the driver lists with the PersistentVolumes of the cluster.

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/container-storage-interface/spec/lib/go/csi"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/query"
)

// Config describes an audit. All fields are required unless their comments say otherwise.
type Config struct {
	// Driver is the driver's name.
	Driver string
	// InTree is the in-tree plugin that the driver replaces. It is empty if there is none.
	InTree string
	// Volumes lists the driver's volumes.
	Volumes VolumeLister
	// Client reads PersistentVolumes and PVCs.
	Client kubernetes.Interface
	// ToCSI returns the CSI form of an in-tree plugin's PersistentVolume, without changing its
	// argument. If ToCSI is nil, such PersistentVolumes are ignored.
	ToCSI func(pv *corev1.PersistentVolume) (*corev1.PersistentVolume, error)
	// Reachable reports whether the queried instance of the driver can list the volume of a
	// PersistentVolume. With node deployment, that depends on the node. If Reachable is nil, the
	// instance can list all of the driver's volumes.
	Reachable func(pv *corev1.PersistentVolume) (bool, error)
	// VolumeNamePrefix begins the name of a PVC's volume; see volume.Name.
	VolumeNamePrefix string
	// VolumeNameUUIDLength limits the part of that name that comes from the PVC's UID.
	VolumeNameUUIDLength int
}

// Run compares the driver's volumes with the PersistentVolumes. It blocks until both are read, and
// returns the first error. Its memory grows with the number of PersistentVolumes and of findings.
//
// The PersistentVolumes are read twice, before and after the volumes, so that one which is created
// or deleted in the meantime is not reported. A PersistentVolume in any phase accounts for the
// volume with its handle. So does one of another driver, because drivers may share a backend.
func Run(ctx context.Context, cfg Config) (*Report, error) {
	a := &auditor{
		cfg:            cfg,
		initialHandles: map[string]handleState{},
		partialHandles: partialHandles{},
		report: &Report{
			Driver:      cfg.Driver,
			Unaccounted: []ListedVolume{},
			Missing:     []PersistentVolume{},
		},
	}

	if err := a.readInitialHandles(ctx); err != nil {
		return nil, err
	}
	unmatched, err := a.readVolumes(ctx)
	if err != nil {
		return nil, err
	}
	if err := a.rereadAndCompare(ctx, unmatched); err != nil {
		return nil, err
	}

	a.reportUnaccounted(unmatched)
	if err := a.readUnboundClaims(ctx); err != nil {
		return nil, err
	}
	return a.report, nil
}

// auditor holds the state of one audit.
type auditor struct {
	cfg    Config
	report *Report

	// initialHandles are the handles of all PersistentVolumes that existed before the volumes were
	// listed.
	initialHandles map[string]handleState
	// partialHandles are the incomplete handles of all PersistentVolumes read so far.
	partialHandles partialHandles
}

// handleState is what is known about a volume handle, which several PersistentVolumes may share.
type handleState struct {
	// expected means that the driver should list the volume for at least one of them.
	expected bool
	// listed means that the driver has listed the volume.
	listed bool
}

// volumeHandle is the volume handle of one PersistentVolume.
type volumeHandle struct {
	// id is empty if the PersistentVolume has no handle.
	id string
	// expected means that the audited driver should list the volume.
	expected bool
}

// readInitialHandles reads the PersistentVolumes for the first time, and remembers their handles.
func (a *auditor) readInitialHandles(ctx context.Context) error {
	return a.eachHandle(ctx, func(_ *corev1.PersistentVolume, handle volumeHandle) {
		state := a.initialHandles[handle.id]
		if handle.expected {
			state.expected = true
			a.report.PersistentVolumes++
		}
		a.initialHandles[handle.id] = state
	})
}

// eachHandle lists the PersistentVolumes, and calls visit for each that has a volume handle. It also
// adds the incomplete handles to partialHandles.
func (a *auditor) eachHandle(ctx context.Context, visit func(*corev1.PersistentVolume, volumeHandle)) error {
	for pv, err := range cluster.Items[corev1.PersistentVolume](ctx, a.cfg.Client.CoreV1().PersistentVolumes().List) {
		if err != nil {
			return fmt.Errorf("list PersistentVolumes: %w", err)
		}

		handle, err := a.handleOf(pv)
		if err != nil {
			return err
		}
		if handle.id != "" {
			a.partialHandles.addIfPartial(handle.id)
			visit(pv, handle)
		}
	}
	return nil
}

// handleOf returns the volume handle of a PersistentVolume, or the zero value if it has none.
func (a *auditor) handleOf(pv *corev1.PersistentVolume) (volumeHandle, error) {
	csiPV := a.csiFormOf(pv)
	if csiPV == nil {
		return volumeHandle{}, nil
	}

	source := csiPV.Spec.CSI
	expected := source.Driver == a.cfg.Driver
	if expected && a.cfg.Reachable != nil {
		reachable, err := a.cfg.Reachable(csiPV)
		if err != nil {
			return volumeHandle{}, fmt.Errorf("PersistentVolume %s: %w", pv.Name, err)
		}
		expected = reachable
	}
	return volumeHandle{id: source.VolumeHandle, expected: expected}, nil
}

// csiFormOf returns a CSI PersistentVolume as it is, and translates one of an in-tree plugin. It
// returns nil for any other PersistentVolume.
func (a *auditor) csiFormOf(pv *corev1.PersistentVolume) *corev1.PersistentVolume {
	if pv.Spec.CSI != nil {
		return pv
	}
	if a.cfg.ToCSI == nil {
		return nil
	}

	translated, err := a.cfg.ToCSI(pv)
	if err != nil || translated.Spec.CSI == nil {
		// This doesn't end the audit: the PersistentVolume may belong to a plugin that the driver
		// doesn't replace.
		return nil
	}
	return translated
}

// readVolumes lists the driver's volumes, and returns those whose ID is not among the
// initialHandles, by their ID.
func (a *auditor) readVolumes(ctx context.Context) (map[string]UsedVolume, error) {
	unmatched := map[string]UsedVolume{}
	err := eachVolume(ctx, a.cfg.Volumes, func(entry *csi.ListVolumesResponse_Entry) {
		a.addVolume(entry, unmatched)
	})
	return unmatched, err
}

// addVolume counts a listed volume, and marks the handles that refer to it as listed. If no handle
// equals its ID, the volume is added to unmatched. The same volume may be passed several times.
func (a *auditor) addVolume(entry *csi.ListVolumesResponse_Entry, unmatched map[string]UsedVolume) {
	id := entry.GetVolume().GetVolumeId()
	state, hasHandle := a.initialHandles[id]
	earlier, isAlreadyUnmatched := unmatched[id]
	isRepeated := isAlreadyUnmatched || state.listed
	if !isRepeated {
		a.report.Volumes++
	}

	for _, partial := range a.partialHandles.matching(id) {
		a.markListed(partial)
	}
	if hasHandle {
		a.markListed(id)
		return
	}

	// A volume that is listed several times keeps the nodes of all its entries.
	nodes := slices.Concat(earlier.PublishedNodes, entry.GetStatus().GetPublishedNodeIds())
	slices.Sort(nodes)
	unmatched[id] = UsedVolume{
		ID:             id,
		CapacityBytes:  entry.GetVolume().GetCapacityBytes(),
		PublishedNodes: slices.Compact(nodes),
	}
}

// markListed records that the driver has listed the volume of one of the initialHandles.
func (a *auditor) markListed(id string) {
	state := a.initialHandles[id]
	state.listed = true
	a.initialHandles[id] = state
}

// rereadAndCompare reads the PersistentVolumes for the second time. It reports those that existed
// both times and whose volume the driver has not listed. It also removes the volumes from unmatched
// that turn out to have a PersistentVolume.
func (a *auditor) rereadAndCompare(ctx context.Context, unmatched map[string]UsedVolume) error {
	err := a.eachHandle(ctx, func(pv *corev1.PersistentVolume, handle volumeHandle) {
		// The PersistentVolume may have been created while the volumes were being listed.
		delete(unmatched, handle.id)

		initial := a.initialHandles[handle.id]
		expectedBothTimes := handle.expected && initial.expected
		if expectedBothTimes && !initial.listed {
			a.report.Missing = append(a.report.Missing, describeMissing(pv, handle.id))
		}
	})
	if err != nil {
		return err
	}

	// An incomplete handle accounts for every volume that it may refer to.
	for id := range unmatched {
		if len(a.partialHandles.matching(id)) > 0 {
			delete(unmatched, id)
		}
	}

	query.Sort(a.report.Missing, func(x, y PersistentVolume) int { return cmp.Compare(x.Name, y.Name) })
	return nil
}

// describeMissing returns the entry of Report.Missing for a PersistentVolume with this handle.
func describeMissing(pv *corev1.PersistentVolume, id string) PersistentVolume {
	missing := PersistentVolume{
		Name:     pv.Name,
		VolumeID: id,
		Phase:    pv.Status.Phase,
		Deleting: pv.DeletionTimestamp != nil,
	}
	if ref := pv.Spec.ClaimRef; ref != nil {
		missing.Claim = ref.Namespace + "/" + ref.Name
	}
	return missing
}

// reportUnaccounted adds the volumes without a PersistentVolume to the report, with their signs of
// use. Report.Missing must be complete, because resembling one of its handles is such a sign.
func (a *auditor) reportUnaccounted(volumes map[string]UsedVolume) {
	missingByBaseName := map[string]string{}
	for _, pv := range a.report.Missing {
		missingByBaseName[baseName(pv.VolumeID)] = pv.Name
	}

	for _, id := range slices.Sorted(maps.Keys(volumes)) {
		volume := volumes[id]
		volume.Resembles = missingByBaseName[baseName(id)]
		volume.InUse = len(volume.PublishedNodes) > 0 || volume.Resembles != ""

		a.report.Unaccounted = append(a.report.Unaccounted, volume.ListedVolume)
		if volume.InUse {
			a.report.InUse = append(a.report.InUse, volume)
		}
	}
}

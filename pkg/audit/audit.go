package audit

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/container-storage-interface/spec/lib/go/csi"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// Config describes an audit. All fields are required unless they say otherwise.
type Config struct {
	// Driver is the driver's name; InTree is the in-tree plugin that it replaces, "" for none.
	Driver, InTree string
	// Volumes lists the driver's volumes.
	Volumes VolumeLister
	// Client reads PersistentVolumes and claims.
	Client kubernetes.Interface
	// ToCSI returns the CSI form of a PersistentVolume of an in-tree plugin. Nil means that there are none. It must not
	// change its argument.
	ToCSI func(pv *corev1.PersistentVolume) (*corev1.PersistentVolume, error)
	// Reachable reports whether the driver that is asked lists the volume of the PersistentVolume at all, which with
	// node deployment depends on the node. Nil means that it lists all of them.
	Reachable func(pv *corev1.PersistentVolume) (bool, error)
	// VolumeNamePrefix and VolumeNameUUIDLength make the name of a claim's volume; see volume.Name.
	VolumeNamePrefix     string
	VolumeNameUUIDLength int
}

// Report is what an audit has found. Its slices are sorted; empty means that nothing was found.
type Report struct {
	// Driver is the driver's name.
	Driver string `json:"driver"`
	// Volumes is how many volumes the driver lists, PersistentVolumes how many of the cluster's are its own.
	Volumes           int `json:"volumes"`
	PersistentVolumes int `json:"persistentVolumes"`
	// UnboundClaims is how many claims of the driver are not bound: the volume of each may exist already.
	UnboundClaims int `json:"unboundClaims"`
	// Unaccounted are volumes whose handle no PersistentVolume has. That does not prove them unused.
	Unaccounted []Volume `json:"unaccountedVolumes"`
	// InUse are those of Unaccounted that have a sign of use, with these signs.
	InUse []UsedVolume `json:"volumesInUse,omitempty"`
	// Missing are PersistentVolumes whose volume the driver does not list.
	Missing []PersistentVolume `json:"missingVolumes"`
}

// Volume is a volume that the driver lists.
type Volume struct {
	ID string `json:"volumeID"`
	// CapacityBytes is zero when the driver does not say.
	CapacityBytes int64 `json:"capacityBytes,omitempty"`
	// Claim is the unbound claim whose volume name the ID contains, as namespace/name: the volume is being provisioned for it.
	// Empty means that there is none.
	Claim string `json:"claim,omitempty"`
	// InUse says that the volume is also in Report.InUse, and must be kept.
	InUse bool `json:"inUse,omitempty"`
}

// UsedVolume is a volume with its signs of use.
type UsedVolume struct {
	Volume
	// PublishedNodes are the IDs of the nodes to which the driver has published it.
	PublishedNodes []string `json:"publishedNodeIDs,omitempty"`
	// Resembles names one of Report.Missing whose handle looks like another spelling of the ID; empty for none.
	Resembles string `json:"resembles,omitempty"`
}

// PersistentVolume is one whose volume the driver does not list.
type PersistentVolume struct {
	Name     string `json:"name"`
	VolumeID string `json:"volumeID"`
	// Phase is that of its status.
	Phase corev1.PersistentVolumePhase `json:"phase"`
	// Claim is the claim that it is bound to, as namespace/name; empty for none.
	Claim string `json:"claim,omitempty"`
	// Deleting says that it has a deletion timestamp: its volume may be deleted already.
	Deleting bool `json:"deleting,omitempty"`
}

// Run compares the driver's volumes with the PersistentVolumes. It blocks until both are read, and returns the first error. Its
// memory grows with the number of PersistentVolumes and of findings.
//
// PersistentVolumes are read twice, before and after the volumes: one that is created or deleted meanwhile is not reported.
// A PersistentVolume of any phase and any driver accounts for the volume with its handle, because several drivers may serve
// one backend.
func Run(ctx context.Context, cfg Config) (*Report, error) {
	a := &auditor{
		cfg: cfg, handles: map[string]handle{}, partial: partialHandles{},
		report: &Report{Driver: cfg.Driver, Unaccounted: []Volume{}, Missing: []PersistentVolume{}},
	}
	if err := a.readHandles(ctx); err != nil {
		return nil, err
	}
	candidates, err := a.readVolumes(ctx)
	if err != nil {
		return nil, err
	}
	if err := a.compareHandles(ctx, candidates); err != nil {
		return nil, err
	}
	a.reportVolumes(candidates)
	if err := a.readClaims(ctx); err != nil {
		return nil, err
	}
	return a.report, nil
}

// handle is what is known of a volume handle.
type handle struct {
	// own says that a PersistentVolume of the driver has it, listed that the driver lists it.
	own, listed bool
}

type auditor struct {
	cfg     Config
	handles map[string]handle // of the PersistentVolumes that existed at first
	partial partialHandles    // of all PersistentVolumes read so far
	report  *Report
}

// readHandles reads the handles of all PersistentVolumes.
func (a *auditor) readHandles(ctx context.Context) error {
	return a.eachHandle(ctx, func(_ *corev1.PersistentVolume, id string, own bool) {
		if own {
			a.report.PersistentVolumes++
		}
		a.handles[id] = handle{own: own || a.handles[id].own}
	})
}

// eachHandle calls f with each PersistentVolume that has a volume handle. own says that the driver must list the volume.
func (a *auditor) eachHandle(ctx context.Context, f func(pv *corev1.PersistentVolume, id string, own bool)) error {
	for pv, err := range cluster.Items[corev1.PersistentVolume](ctx, a.cfg.Client.CoreV1().PersistentVolumes().List) {
		if err != nil {
			return fmt.Errorf("list PersistentVolumes: %w", err)
		}
		id, own, err := a.handleOf(pv)
		if err != nil {
			return err
		}
		if id != "" {
			a.partial.add(id)
			f(pv, id, own)
		}
	}
	return nil
}

// handleOf returns the volume handle of a PersistentVolume, "" for none, and whether the driver must list the volume.
func (a *auditor) handleOf(pv *corev1.PersistentVolume) (id string, own bool, err error) {
	asCSI := pv
	if pv.Spec.CSI == nil {
		if a.cfg.ToCSI == nil {
			return "", false, nil
		}
		if asCSI, err = a.cfg.ToCSI(pv); err != nil || asCSI.Spec.CSI == nil {
			return "", false, nil //nolint:nilerr // not the plugin's that the driver replaces
		}
	}
	source := asCSI.Spec.CSI
	if source.Driver != a.cfg.Driver {
		return source.VolumeHandle, false, nil
	}
	own = true
	if a.cfg.Reachable != nil {
		if own, err = a.cfg.Reachable(asCSI); err != nil {
			return "", false, fmt.Errorf("PersistentVolume %s: %w", pv.Name, err)
		}
	}
	return source.VolumeHandle, own, nil
}

// readVolumes reads the driver's volumes and returns those whose ID no PersistentVolume had before.
func (a *auditor) readVolumes(ctx context.Context) (map[string]UsedVolume, error) {
	candidates := map[string]UsedVolume{}
	err := eachVolume(ctx, a.cfg.Volumes, func(entry *csi.ListVolumesResponse_Entry) {
		id := entry.GetVolume().GetVolumeId()
		h, known := a.handles[id]
		earlier, repeated := candidates[id]
		if !h.listed && !repeated {
			a.report.Volumes++
		}
		for _, partial := range a.partial.matching(id) {
			a.markListed(partial)
		}
		if known {
			a.markListed(id)
			return
		}
		nodes := slices.Concat(earlier.PublishedNodes, entry.GetStatus().GetPublishedNodeIds())
		slices.Sort(nodes)
		candidates[id] = UsedVolume{
			Volume:         Volume{ID: id, CapacityBytes: entry.GetVolume().GetCapacityBytes()},
			PublishedNodes: slices.Compact(nodes),
		}
	})
	return candidates, err
}

func (a *auditor) markListed(id string) { a.handles[id] = handle{own: a.handles[id].own, listed: true} }

// compareHandles reads the PersistentVolumes again. It reports those that both readings have and the driver does not
// list, and removes the candidates that have one.
func (a *auditor) compareHandles(ctx context.Context, candidates map[string]UsedVolume) error {
	err := a.eachHandle(ctx, func(pv *corev1.PersistentVolume, id string, own bool) {
		delete(candidates, id) // created meanwhile
		if before := a.handles[id]; own && before.own && !before.listed {
			a.report.Missing = append(a.report.Missing, missing(pv, id))
		}
	})
	maps.DeleteFunc(candidates, func(id string, _ UsedVolume) bool { return len(a.partial.matching(id)) > 0 })
	slices.SortFunc(a.report.Missing, func(a, b PersistentVolume) int { return cmp.Compare(a.Name, b.Name) })
	return err
}

// reportVolumes reports the volumes without a PersistentVolume, and their signs of use.
func (a *auditor) reportVolumes(volumes map[string]UsedVolume) {
	unlisted := map[string]string{}
	for _, pv := range a.report.Missing {
		unlisted[baseName(pv.VolumeID)] = pv.Name
	}
	for _, id := range slices.Sorted(maps.Keys(volumes)) {
		v := volumes[id]
		v.Resembles = unlisted[baseName(id)]
		v.InUse = len(v.PublishedNodes) > 0 || v.Resembles != ""
		a.report.Unaccounted = append(a.report.Unaccounted, v.Volume)
		if v.InUse {
			a.report.InUse = append(a.report.InUse, v)
		}
	}
}

func missing(pv *corev1.PersistentVolume, id string) PersistentVolume {
	found := PersistentVolume{Name: pv.Name, VolumeID: id, Phase: pv.Status.Phase, Deleting: pv.DeletionTimestamp != nil}
	if ref := pv.Spec.ClaimRef; ref != nil {
		found.Claim = ref.Namespace + "/" + ref.Name
	}
	return found
}

// readClaims counts the unbound claims of the driver, and names the one that a volume is being provisioned for, where
// the volume's ID contains its name or the claim's UID.
func (a *auditor) readClaims(ctx context.Context) error {
	unbound, byUID := map[string]string{}, map[string]string{} // volume name or UID → claim
	for claim, err := range cluster.Items[corev1.PersistentVolumeClaim](ctx, a.cfg.Client.CoreV1().PersistentVolumeClaims(metav1.NamespaceAll).List) {
		if err != nil {
			return fmt.Errorf("list PersistentVolumeClaims: %w", err)
		}
		if claim.Spec.VolumeName != "" || !volume.OwnedClaim(claim, a.cfg.Driver, a.cfg.InTree) {
			continue
		}
		name, err := volume.Name(a.cfg.VolumeNamePrefix, a.cfg.VolumeNameUUIDLength, claim.UID)
		if err != nil {
			return fmt.Errorf("PVC %s/%s: %w", claim.Namespace, claim.Name, err)
		}
		a.report.UnboundClaims++
		unbound[name] = claim.Namespace + "/" + claim.Name
		byUID[string(claim.UID)] = unbound[name]
	}
	for i := range a.report.Unaccounted {
		v := &a.report.Unaccounted[i]
		v.Claim = cmp.Or(claimIn(v.ID, a.cfg.VolumeNamePrefix, unbound), claimByUID(v.ID, byUID))
	}
	return nil
}

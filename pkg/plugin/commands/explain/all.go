package explain

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster/apierr"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/query"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/shield"
)

// This file implements explain --all-namespaces, which explains every object that is waiting.

// maxExplained limits how many objects are explained in each of three groups: PVCs that wait, bound
// PVCs that are stuck, and PersistentVolumes. The limits are separate so that the bound PVCs of a
// lost zone don't hide the Pending PVCs.
const maxExplained = 100

// waitingObject identifies a PVC or PersistentVolume that may be explained.
type waitingObject struct {
	// namespace is empty for a PersistentVolume.
	namespace string
	name      string
	driver    string
	created   time.Time
}

func (o waitingObject) isVolume() bool {
	return o.namespace == ""
}

// sortKey orders objects of the same age: PVCs as the API server lists them, and then
// PersistentVolumes.
func (o waitingObject) sortKey() string {
	if o.isVolume() {
		return "~/" + o.name // A tilde sorts after every character of a namespace's name.
	}
	return o.namespace + "/" + o.name
}

// explainAll explains the oldest PVCs and PersistentVolumes that wait, one driver after the other.
func (inv *invocation) explainAll(ctx context.Context) (query.Answer, error) {
	if err := inv.listClusterAndStorage(ctx); err != nil {
		return nil, err
	}
	inv.readAheadForAll()
	claims, err := inv.related.Claims()
	if err != nil {
		return nil, err
	}
	inv.allClaims = claims

	stuckBoundClaims, warnings := inv.stuckBoundClaims()
	list := reportListJSON{
		Version:  query.ReportVersion,
		Driver:   inv.Driver,
		Items:    []reportJSON{},
		Warnings: warnings,
	}

	// The limit on PersistentVolumes is applied later by admitVolume, which needs the driver's caches.
	chosen := inv.waitingVolumes()
	for _, group := range [][]waitingObject{inv.waitingClaims(), stuckBoundClaims} {
		group = inv.filterAndSort(group)
		count := min(len(group), maxExplained)
		chosen = append(chosen, group[:count]...)
		list.Remaining += len(group) - count
	}

	byDriver := map[string][]waitingObject{}
	for _, object := range inv.filterAndSort(chosen) {
		byDriver[object.driver] = append(byDriver[object.driver], object)
	}
	driverNames := slices.Sorted(maps.Keys(byDriver))
	inv.searchLeaders(ctx, driverNames...)
	for _, driverName := range driverNames {
		if err := inv.explainObjectsOfDriver(ctx, driverName, byDriver[driverName], &list); err != nil {
			return nil, err
		}
	}

	// A list that the API server has refused is reported as unknown. Other errors fail the command.
	for _, listErr := range waits.Leaves(inv.related.Err) {
		if !apierr.Refused(listErr) {
			return nil, inv.related.Err
		}
	}
	list.Unknown = waits.Unknowns(inv.related.Err)
	return list, nil
}

// stuckBoundClaims returns the bound PVCs that are stuck, and warnings about problems that don't
// count as stuck.
func (inv *invocation) stuckBoundClaims() (claims []waitingObject, warnings []string) {
	related := &inv.related.Cluster
	related.Now = inv.clock.Now()
	survey := related.Survey(metav1.NamespaceAll, inv.Driver)

	stuck := sets.New[types.NamespacedName]()
	for _, finding := range survey.Decisive {
		if finding.Stuck(related.Now) {
			stuck.Insert(finding.Claim)
		}
	}

	for key := range stuck {
		claims = append(claims, waitingObject{
			namespace: key.Namespace,
			name:      key.Name,
			driver:    related.DriverOf(key),
			created:   inv.allClaims[key].CreationTimestamp.Time,
		})
	}
	return claims, survey.Warnings
}

// waitingClaims returns the PVCs that wait for a volume or for their deletion. It uses the full
// list, because the caches of a sidecar don't know the driver of a PVC that waits for a node.
func (inv *invocation) waitingClaims() []waitingObject {
	var claims []waitingObject
	for _, claim := range inv.allClaims {
		if waits.ClaimWaits(claim) {
			claims = append(claims, waitingObject{
				namespace: claim.Namespace,
				name:      claim.Name,
				driver:    inv.storage.classes.DriverOf(claim),
				created:   claim.CreationTimestamp.Time,
			})
		}
	}
	return claims
}

// waitingVolumes returns the PersistentVolumes of CSI drivers that wait for their deletion.
func (inv *invocation) waitingVolumes() []waitingObject {
	var volumes []waitingObject
	for _, pv := range inv.storage.pvs {
		if waits.VolumeWaits(pv) && locate.VolumeDriver(pv) != locate.NoDriver {
			volumes = append(volumes, waitingObject{
				name:    pv.Name,
				driver:  locate.VolumeDriver(pv),
				created: pv.CreationTimestamp.Time,
			})
		}
	}
	return volumes
}

// filterAndSort returns the objects of the requested driver, or of all drivers if none is
// requested, with the oldest first. It modifies the slice in place.
func (inv *invocation) filterAndSort(objects []waitingObject) []waitingObject {
	if inv.Driver != "" {
		objects = slices.DeleteFunc(objects, func(o waitingObject) bool { return o.driver != inv.Driver })
	}

	query.Sort(objects, func(a, b waitingObject) int {
		return cmp.Or(a.created.Compare(b.created), cmp.Compare(a.sortKey(), b.sortKey()))
	})
	return objects
}

// explainObjectsOfDriver adds the reports about the objects of one driver to the list.
func (inv *invocation) explainObjectsOfDriver(
	ctx context.Context, driverName string, objects []waitingObject, list *reportListJSON,
) error {
	view, err := inv.openDriverView(ctx, driverName)
	if err != nil {
		return err
	}
	defer view.close()

	for _, object := range objects {
		if object.isVolume() {
			isAdmitted := list.admitVolume(view.explainer, object.name)
			if !isAdmitted {
				continue
			}
		}

		report, err := inv.reportOnObject(ctx, view, object.namespace, object.name)
		if errors.Is(err, ErrNoObject) {
			continue // The object was deleted after it was listed.
		}
		if err != nil {
			return err
		}
		list.Items = append(list.Items, report)
	}
	return nil
}

// admitVolume reports whether a PersistentVolume gets an item in the list, and updates the list's
// counters accordingly.
func (l *reportListJSON) admitVolume(explainer *Explainer, name string) bool {
	reader := explainer.Reader
	pv := reader.Cache.PV(name)
	if pv == nil || reader.OnOtherNode(pv) {
		return false
	}

	// external-provisioner ignores delete delays, but doesn't see a PersistentVolume that has the shield.
	isDelayEnforced := !explainer.serving().IsOriginal() || shield.Has(pv)
	isDelayed := isDelayEnforced && explainer.clock.Now().Before(reader.DeletionDelay(pv).Until)
	switch {
	case isDelayed:
		l.Delayed++
		return false
	case l.admittedVolumes == maxExplained:
		l.RemainingVolumes++
		return false
	default:
		l.admittedVolumes++
		return true
	}
}

package status

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/query"
	"github.com/csi-sidecars/external-provisioner/pkg/operations"
	"github.com/csi-sidecars/external-provisioner/pkg/source"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// driver has the objects of one driver, or of locate.NoDriver.
type driver struct {
	*snapshot
	view
	name    string
	volumes []*corev1.PersistentVolume
	// shownVolumes counts those of the view. waitingClaims are those of the view, waitingPVs those of all
	// namespaces: a claim may wait for the volume of another.
	shownVolumes  int
	waitingClaims []*corev1.PersistentVolumeClaim
	waitingPVs    []*corev1.PersistentVolume
	stranded      []waiter // pods of the view
	doomed        []waiter // bound PVCs of the view whose namespace is being deleted
	recorded      []operations.Record
	deleting      map[string]waits.Wait // by PersistentVolume; see deletionOf
	// provisioned has the PersistentVolumes by the UID of their claim, clones the waiting claims by source.Key.
	provisioned map[types.UID]*corev1.PersistentVolume
	clones      map[string][]*corev1.PersistentVolumeClaim
	healths     map[string]locate.Health // by node
	// original means that external-provisioner serves the driver, which neither delays nor rebinds.
	original bool
	// flag caches the result of delayFlag.
	flag        *time.Duration
	flagDecided bool
}

type drivers map[string]*driver

// of returns the driver, and adds it if it is new.
func (all drivers) of(name string, s *snapshot, v view) *driver {
	if all[name] == nil {
		all[name] = &driver{
			snapshot: s, view: v, name: name, provisioned: map[types.UID]*corev1.PersistentVolume{},
			clones: map[string][]*corev1.PersistentVolumeClaim{}, healths: map[string]locate.Health{},
			deleting: map[string]waits.Wait{},
		}
	}
	return all[name]
}

// sortByDriver gives each object to its driver. It leaves out what is not CSI, and counts the claims among that.
func sortByDriver(s *snapshot, v view) (all drivers, notCSI int) {
	all = drivers{}
	for _, pv := range s.pvs {
		s.NoteVolume(pv)
		if name := locate.VolumeDriver(pv); name != locate.NoDriver {
			all.of(name, s, v).addVolume(pv)
		}
	}
	for _, claim := range s.claims {
		if !waits.ClaimWaits(claim) {
			continue
		}
		name, isCSI := s.driverOf(claim)
		if !isCSI {
			if v.shows(claim.Namespace) {
				notCSI++
			}
			continue
		}
		d, key := all.of(name, s, v), source.Key(claim)
		if d.clones[key] = append(d.clones[key], claim); v.shows(claim.Namespace) {
			d.waitingClaims = append(d.waitingClaims, claim)
		}
	}
	for _, record := range s.records {
		d := all.of(cmp.Or(locate.Described(record).Driver, locate.NoDriver), s, v)
		d.recorded = append(d.recorded, record)
	}
	return all, notCSI
}

func (d *driver) addVolume(pv *corev1.PersistentVolume) {
	d.volumes = append(d.volumes, pv)
	namespace := ""
	if ref := pv.Spec.ClaimRef; ref != nil {
		d.provisioned[ref.UID], namespace = pv, ref.Namespace
	}
	if d.shows(namespace) {
		d.shownVolumes++
	}
	if waits.VolumeWaits(pv) {
		d.waitingPVs = append(d.waitingPVs, pv)
	}
}

// driverOf returns the driver of a claim: that of its PersistentVolume, else that of its class, else locate.NoDriver.
func (s *snapshot) driverOf(claim *corev1.PersistentVolumeClaim) (name string, isCSI bool) {
	if pv := s.pvs[claim.Spec.VolumeName]; pv != nil {
		name = locate.VolumeDriver(pv)
		return name, name != locate.NoDriver
	}
	name = s.Classes.DriverOf(claim)
	return name, s.IsCSI(name)
}

// isRelevant leaves out a driver that has no sidecar and for which nothing waits, such as one that only mounts.
func (d *driver) isRelevant() bool {
	switch {
	case len(d.waitingClaims) > 0, len(d.stranded) > 0, len(d.doomed) > 0, slices.ContainsFunc(d.recorded, d.showsRecord):
		return true
	case d.namespace != "":
		return d.shownVolumes > 0
	case len(d.waitingPVs) > 0:
		return true
	case d.name == locate.NoDriver:
		return false
	}
	hasSidecar := len(d.SidecarsOf(d.name)) > 0 || d.leadership().Err == nil || d.now.Sub(d.lastRecord()) < recent
	// Its sidecar has stopped, or cannot be seen.
	mayLackSidecar := d.LeaderLease(d.name) != nil || d.Err() != nil
	return hasSidecar || (mayLackSidecar && len(d.volumes) > 0)
}

func (d *driver) showsRecord(r operations.Record) bool {
	return d.shows(locate.Described(r).Claim.Namespace)
}

func (d *driver) leadership() locate.Leadership { return d.Leadership(d.name, d.recorded, d.now) }

func (d *driver) report(warned rollouts) driverReport {
	r := driverReport{Volumes: d.shownVolumes, VolumesIncomplete: d.pvsErr != nil}
	if d.name != locate.NoDriver {
		r.Name, r.Sidecar = d.name, d.sidecarReport()
	}
	d.original = r.Sidecar != nil && r.Sidecar.Program == programOriginal
	deletions, polled := d.deletions()
	r.Deletions, r.polled = group(deletions, d.pvsErr != nil, d.now), polled
	var pending []waiter
	terminating := d.doomed
	for _, claim := range d.waitingClaims {
		if claim.DeletionTimestamp == nil {
			pending = append(pending, d.claimWaiter(claim))
		} else {
			terminating = append(terminating, d.claimWaiter(claim))
		}
	}
	if d.original {
		r.Warnings = locate.IgnoredDelays(d.name, slices.Collect(maps.Values(d.Classes)))
	} else if held := d.heldSpace(pending); held != "" {
		r.Warnings = []string{held}
	}
	incomplete := locate.ErrIn(d.namespace, d.claimsErr) != nil
	r.WaitingClaims, r.TerminatingClaims = group(pending, incomplete, d.now), group(terminating, incomplete, d.now)
	r.Warnings = slices.Concat(d.dataWarnings(terminating), r.Warnings, warned.stalled(d.now, d.SidecarsOf(d.name)...))
	r.Operations = group(d.operations(), d.recordsErr != nil, d.now)
	r.StrandedPods = group(d.stranded, false, d.now)
	r.Next = query.CommandLine(r.next(d.overallHealth()))
	return r
}

// overallHealth returns the state of all the driver's sidecars together.
func (d *driver) overallHealth() locate.Health {
	if h, found := d.Rivalry(d.name, d.now); found {
		return h
	}
	return d.health("")
}

// health returns the state of the sidecar that serves the node, "" for any.
func (d *driver) health(node string) locate.Health {
	if d.name == locate.NoDriver {
		return locate.Health{State: locate.Unknown, Cause: "no driver is known to serve it"}
	}
	if node != "" && !slices.ContainsFunc(d.Sidecars, func(s *locate.Deployed) bool { return s.Driver == d.name && s.PerNode() }) {
		node = ""
	}
	if _, known := d.healths[node]; !known {
		d.healths[node] = d.Health(d.name, d.leadership(), node, d.now)
	}
	return d.healths[node]
}

// attempts returns what is known about the work on the object with that UID.
func (d *driver) attempts(uid types.UID, node string) waits.Attempts {
	return waits.Attempts{Sidecar: d.health(node), Failure: waits.LastFailure(d.events[uid]), EventsErr: d.eventsErr}
}

func (d *driver) claimWaiter(claim *corev1.PersistentVolumeClaim) waiter {
	key := types.NamespacedName{Namespace: claim.Namespace, Name: claim.Name}
	f := waits.ClaimFacts{
		Claim: claim, Driver: d.name, Sidecar: d.health(volume.SelectedNode(claim)),
		Events: d.events[claim.UID], EventsErr: locate.ErrIn(claim.Namespace, d.eventsErr), NodeSelected: cluster.NodeSelected(claim),
		Class: d.Classes[volume.ClassName(claim)], ClassErr: d.ClassesErr, PV: d.provisioned[claim.UID], PVErr: d.pvsErr,
		Deletion: d.deletionOf, MaxCreatesPerSource: d.maxCreatesPerSource(),
		Rebind: d.rebindOf(claim), NamespaceErr: d.namespaces[claim.Namespace].err,
		PublishesCapacity: d.publishesCapacity(),
		Cluster:           &d.followed.Cluster,
		Users: waits.Users{
			Clones:     d.clones[source.ClaimKey(claim.Namespace, claim.Name)],
			Records:    d.recorded,
			RecordsErr: d.recordsErr,
		},
	}
	if claim.Spec.VolumeName != "" {
		f.PV = d.pvs[claim.Spec.VolumeName]
	}
	f.Pods, f.PodsErr = f.Cluster.PodsOf(claim)
	w, _ := waits.OfClaim(f)
	cause, note := f.Cluster.WithNearMisses(claim, w)
	w.Cause = strings.TrimSuffix(cause+"; "+note, "; ")
	next := fmt.Sprintf("explain -n %s %s", claim.Namespace, claim.Name)
	if w.HeldBy != "" {
		next = "explain pv/" + w.HeldBy
	}
	return waiter{Wait: w, name: key.String(), words: []string{claim.Namespace, claim.Name}, next: next, claim: claim}
}

// deletionOf returns the wait of a PersistentVolume, false if it has none. Call deletions first.
func (d *driver) deletionOf(pv string) (waits.Wait, bool) {
	w, found := d.deleting[pv]
	return w, found
}

func (d *driver) maxCreatesPerSource() int {
	for _, s := range d.Sidecars {
		if s.Driver == d.name && s.Options != nil {
			return s.Options.Work.MaxCreatesPerSource
		}
	}
	return 0
}

func (d *driver) publishesCapacity() bool {
	return slices.ContainsFunc(d.SidecarsOf(d.name), func(s *locate.Deployed) bool { return s.Options != nil && s.Options.Capacity.Enabled })
}

// operations returns those that have not finished.
func (d *driver) operations() []waiter {
	var all []waiter
	for _, record := range d.recorded {
		op := locate.Described(record)
		finished := record.Err == nil && (record.Finished() || locate.HasVolume(d.pvs[op.VolumeName], op, nil))
		if finished || !d.shows(op.Claim.Namespace) {
			continue
		}
		key := types.NamespacedName{Namespace: op.Claim.Namespace, Name: op.Claim.Name}
		f := waits.OperationFacts{Record: record, Attempts: d.attempts(op.Claim.UID, op.Node), ClaimErr: d.claimsErr}
		events := waits.OperationEvents(record, d.events[op.Claim.UID], d.events[record.Lease.UID])
		f.Failure = d.followed.OnNode(waits.LastFailure(events), op.SelectedNode)
		if claim := d.claims[key]; claim != nil && claim.UID == op.Claim.UID {
			f.Claim = claim
		}
		name := key.String()
		if key.Name == "" {
			name = "lease/" + record.Lease.Name
		}
		all = append(all, waiter{
			Wait: waits.OfOperation(f, d.now), name: name, words: []string{key.Namespace, key.Name},
			next: "operations -o wide -n " + hint.Word(record.Lease.Namespace),
		})
	}
	return all
}

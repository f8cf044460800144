package explain

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/deleted"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/follow"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/rebind"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/remedy"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/retention"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// listed are the objects of all drivers, with the fields that the caches of a sidecar lack.
type listed struct {
	pvs     map[string]*corev1.PersistentVolume
	classes locate.Classes
	deleted *deleted.Describer
}

// list fills q.listed, once.
func (q *inquiry) list(ctx context.Context) error {
	if q.pvs != nil {
		return nil
	}
	pvs := map[string]*corev1.PersistentVolume{}
	err := locate.Each(ctx, locate.Query{Resource: "persistentvolumes"}, q.api.Caches.CoreV1().PersistentVolumes().List, func(pv *corev1.PersistentVolume) {
		pv.ManagedFields = nil
		pvs[pv.Name] = pv
	})
	if err != nil {
		return err
	}
	classes, err := locate.ReadClasses(ctx, q.api.Caches)
	if err == nil {
		describer := &deleted.Describer{
			Options:    q.Options,
			Namespace:  q.namespace,
			PVs:        slices.Collect(maps.Values(pvs)),
			Namespaces: q.followed.Namespaces,
		}
		q.listed = listed{pvs: pvs, classes: classes, deleted: describer}
		q.followed.PVs = pvs
		q.followed.Classes = classes
	}
	return err
}

func (l listed) classOf(pv *corev1.PersistentVolume) *storagev1.StorageClass {
	return l.classes[storagehelpers.GetPersistentVolumeClass(pv)]
}

// complete adds what no check of the sidecar tells about a claim: whether its data is protected, where earlier data is,
// and which volume it may be meant for. Call list first.
func (q *inquiry) complete(ctx context.Context, x *Explainer, e *ClaimExplanation) {
	claim := e.Claim
	s := x.Surroundings

	rescue, err := q.deleted.Describe(ctx, types.NamespacedName{Namespace: claim.Namespace, Name: claim.Name}, claim)
	if err != nil {
		e.warnIfDeleted()
		e.tellf("It is unknown whether a deleted PVC of this name still has a volume: %v.", err)
	}

	pv := q.pvs[claim.Spec.VolumeName]
	if pv != nil && claim.Status.Phase == corev1.ClaimBound && x.Reader.Settings.OursPV(pv) {
		x.setFate(ctx, e, pv, q.classOf(pv))
	}
	if e.fate != nil && !rescue.Terminating {
		e.tellFate(s)
	}
	if !waits.ClaimWaits(claim) && !rescue.Terminating {
		q.tellRepair(ctx, &e.Explanation, pv)
	}
	for _, paragraph := range rescue.Paragraphs {
		e.tellf("%s", paragraph)
	}
	e.addMistakes(q.classes[volume.ClassName(claim)], s.delayFlag)
	q.tellHeldSpace(x, e)

	e.leadWithNearMisses(&q.followed.Cluster)
	hasCause := e.Status != StatusIdle || e.boundBut
	if hasCause && !q.all {
		for _, unknown := range waits.Unknowns(q.followed.Err) {
			e.tellf("The cause may be incomplete: %s.", unknown)
		}
	}
}

// tellHeldSpace adds the released volumes that take up space, if the PVC lacks that.
func (q *inquiry) tellHeldSpace(x *Explainer, e *ClaimExplanation) {
	shortage := waits.Shortage(e.wait, (*waits.Failure)(e.LastFailure))
	if e.Claim.Spec.VolumeName != "" || shortage == "" || x.runsOriginal() {
		return
	}
	if held := waits.HeldSpace(shortage, x.Reader.Settings, q.pvs, q.classes, q.clock.Now()); held != "" {
		e.tellf("A possible cause: %s.", held)
	}
}

// tellRepair adds the way out if pv, which may be nil, was deleted under its PVC. That takes
// requests for each PersistentVolume, so -A leaves it out.
func (q *inquiry) tellRepair(ctx context.Context, e *Explanation, pv *corev1.PersistentVolume) {
	if q.all || !waits.IsDeletedInUse(pv) {
		return
	}
	if step := follow.New(ctx, q.api.Caches, pv.Spec.ClaimRef.Namespace).Repair(pv); step != "" {
		e.tellf("%s", step)
	}
}

// withEarlier adds to the error about a claim that does not exist which volumes it has left.
func (q *inquiry) withEarlier(ctx context.Context, notFound error) error {
	var rescue deleted.Description
	err := q.list(ctx)
	if err == nil {
		rescue, err = q.deleted.Describe(ctx, types.NamespacedName{Namespace: q.namespace, Name: q.claim}, nil)
	}
	switch {
	case err != nil:
		return fmt.Errorf("%w\nIt is unknown whether it left a volume behind: %s", notFound, waits.Unreadable("list persistentvolumes and storageclasses", err))
	case len(rescue.Paragraphs) == 0:
		return notFound
	}
	return fmt.Errorf("%w\n%s", notFound, strings.Join(rescue.Paragraphs, "\n"))
}

// warnIfDeleted stands in for the answer of the command deleted where that is not available.
func (e *ClaimExplanation) warnIfDeleted() {
	var what string
	switch {
	case e.wait.Reason == waits.ReasonNamespaceTerminating:
		what = "The PVC's namespace"
	case e.Claim.DeletionTimestamp != nil && e.Claim.Status.Phase == corev1.ClaimBound:
		what = "The PVC"
	default:
		return
	}
	e.tellf("%s was deleted, so removing its pods can erase its data. If that was an accident, first run %s",
		what, hint.Command(remedy.UndeleteClaims(e.Claim.Namespace, e.Claim.Name)))
}

// setFate predicts what deleting the claim does to pv, to which it is bound. class may be nil.
func (x *Explainer) setFate(ctx context.Context, e *ClaimExplanation, pv *corev1.PersistentVolume, class *storagev1.StorageClass) {
	s := x.Surroundings
	next := retention.NextClaim(x.Reader.Settings, e.Claim, pv, class)
	// This saves a request for each PVC. DecideRebind reports a namespace that cannot be read.
	if namespaces, _ := x.follow(ctx, e.Claim.Namespace).Namespaces(); namespaces[e.Claim.Namespace] != nil {
		next.NamespaceCreated = namespaces[e.Claim.Namespace].CreationTimestamp.Time
	}
	decision, err := x.Reader.DecideRebind(ctx, &next)
	fate := retention.OfVolume(pv, class, s.delayFlag, decision.Action == rebind.Bind)
	if fate.Rebinds && err != nil {
		fate.Rebinds = false
		fate.Text += " only if it is not older than its namespace, which is unknown (" + waits.Unreadable("get namespaces", err) + ")"
	}
	if s.original {
		fate = fate.UnderOriginal()
	}
	fate.Served = s.ours
	e.fate = &fate
}

func (e *ClaimExplanation) tellFate(s *Surroundings) {
	e.tellf("When the PVC is deleted, its volume is %s.", e.fate.Text)
	if e.fate.NeedsOurs() && !s.ours && !s.original {
		e.tellf("Note that %s.", retention.NoPromise)
	}
}

// addMistakes adds the mistaken settings of the claim and of its class, which may be nil.
func (e *ClaimExplanation) addMistakes(class *storagev1.StorageClass, delayFlag *time.Duration) {
	if class != nil {
		for _, mistake := range retention.ClassMistakes(class, delayFlag) {
			e.tellf("Warning: StorageClass %s: %s.", class.Name, mistake)
		}
	}
	for _, mistake := range retention.ClaimMistakes(e.Claim, class) {
		e.tellf("Warning: the PVC's %s.", mistake)
	}
}

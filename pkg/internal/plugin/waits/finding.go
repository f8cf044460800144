package waits

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/locate"
)

// The reasons of the findings that can count as stuck. They follow from the state of objects alone.
// All other findings may rest on the wording of another component, so they are at most warnings.
const (
	ReasonNoNodeForVolume      = "NoNodeForVolume"
	ReasonNamespaceTerminating = "NamespaceTerminating"
)

// Finding is a problem of a PVC that provisioning can't solve. Most have no Reason.
type Finding struct {
	Wait
	Claim types.NamespacedName
	// Pod is the one that isn't working, or nil if the finding is about something else.
	Pod *corev1.Pod
}

// Names returns those of the finding's own objects, which Pattern should ignore.
func (f Finding) Names() []string {
	if f.Pod == nil {
		return []string{f.Claim.Namespace, f.Claim.Name}
	}
	return append(claimNames(f.Pod), f.Claim.Namespace, f.Pod.Name)
}

// OfBound returns what is wrong although the PVC is bound, the most important finding first. With
// an error, its pods are unknown.
func (c *Cluster) OfBound(claim *corev1.PersistentVolumeClaim) ([]Finding, error) {
	pods, err := c.TroubledPods.in(claim.Namespace)
	asked := filter(c.asked, func(pod *corev1.Pod) bool { return Uses(pod, claim) })
	others := filter(pods.using(claim), func(pod *corev1.Pod) bool { return c.isFollowed(pod) && !c.isAsked(pod) })
	all := c.ofBound(claim, slices.Concat(asked, others), use.fullWait)
	if i := slices.IndexFunc(all, func(f Finding) bool { return f.Pod != nil && c.isAsked(f.Pod) }); i > 0 {
		all[0], all[i] = all[i], all[0]
	}
	if pv := c.PVs[claim.Spec.VolumeName]; IsDeletedInUse(pv) {
		cause := "its PersistentVolume " + pv.Name + " " + deletedInUse(pv)
		all = append(all, Finding{Wait: wait(Intended, "", cause), Claim: KeyOf(claim)})
	}
	return all, err
}

func (c *Cluster) ofBound(claim *corev1.PersistentVolumeClaim, waiting []*corev1.Pod, describe func(use) Wait) (all []Finding) {
	key := KeyOf(claim)
	if w := c.namespaceDeletion(claim); w.Cause != "" {
		return []Finding{{Wait: w, Claim: key}}
	}

	for _, pod := range waiting {
		u := use{Cluster: c, pod: pod, pvc: claim, pv: c.PVs[claim.Spec.VolumeName]}
		w := describe(u)
		w.Since = waitingSince(pod)
		all = append(all, Finding{Wait: w, Claim: key, Pod: pod})
	}
	for _, w := range []Wait{c.NameClash(claim), c.expansion(claim), modification(claim)} {
		if w.Cause != "" {
			all = append(all, Finding{Wait: w, Claim: key})
		}
	}
	if w := c.creation(key); w.Level > Intended {
		all = append(all, Finding{Wait: w, Claim: key})
	}

	slices.SortStableFunc(all, func(a, b Finding) int {
		return cmp.Or(cmp.Compare(b.Reason, a.Reason), cmp.Compare(b.Level, a.Level), cmp.Compare(a.order(), b.order()), a.Since.Compare(b.Since))
	})
	return all
}

// order puts a pod that waits for the volume before the pod that still holds it.
func (f Finding) order() int {
	if f.Pod == nil || awaitsStart(f.Pod) {
		return 0
	}
	return 1
}

// namespaceDeletion returns the wait of a PVC whose namespace is being deleted, or the zero value.
// Kubernetes deletes the pods of a namespace first, so the PVC itself shows nothing yet.
func (c *Cluster) namespaceDeletion(claim *corev1.PersistentVolumeClaim) Wait {
	namespace := c.Namespaces.seen()[claim.Namespace]
	if namespace == nil || namespace.DeletionTimestamp == nil {
		return Wait{}
	}

	w := wait(Transient, ReasonNamespaceTerminating, "its namespace is being deleted").notBefore(namespace.DeletionTimestamp.Time)
	var holders []string
	for _, pod := range c.Pods.seen().using(claim) {
		holders = append(holders, c.describeHolder(pod))
		w = w.notBefore(timeOf(pod.DeletionTimestamp)) // That is the end of its grace period.
	}
	if len(holders) > 0 {
		w.Cause += ", and is waiting for pod " + Enumerate(holders, ", ")
		return w
	}

	for _, condition := range namespace.Status.Conditions {
		if condition.Status == corev1.ConditionTrue {
			w.Cause = clauses(w.Cause, Quote(condition.Message))
		}
	}
	return w
}

// Concerns reports whether Survey needs the PVC, so that a caller can drop the healthy ones.
func (c *Cluster) Concerns(claim *corev1.PersistentVolumeClaim) bool {
	if namespace := c.Namespaces.seen()[claim.Namespace]; namespace != nil && namespace.DeletionTimestamp != nil {
		return true
	}
	key := KeyOf(claim)
	isChanging := isExpanding(claim) || claim.Status.ModifyVolumeStatus != nil
	hasDeletedPV := IsDeletedInUse(c.PVs[claim.Spec.VolumeName])
	return ClaimWaits(claim) || isChanging || hasDeletedPV || slices.ContainsFunc(c.TroubledPods.seen()[key], IsTroubled) || len(c.workloadsOf(key)) > 0
}

// Survey is what status and explain -A report about the problems that provisioning can't solve.
type Survey struct {
	// Decisive has the findings that make a CSI driver's PVC stuck, now or once they have lasted.
	Decisive []Finding
	// Warnings are about all other findings that need attention.
	Warnings []string
	// BeyondCSI reports that a warning is about a PVC without a CSI driver, which gets no verdict.
	BeyondCSI bool
}

// Survey sorts the findings about the PVCs of a namespace and a driver, where "" stands for all.
func (c *Cluster) Survey(namespace, driver string) (s Survey) {
	var others []Finding
	for _, f := range c.findings(namespace, driver) {
		switch isCSI := c.DriverOf(f.Claim) != locate.NoDriver; {
		case f.Reason != "" && isCSI:
			s.Decisive = append(s.Decisive, f)
		case f.Stuck(c.Now):
			others = append(others, f)
			s.BeyondCSI = s.BeyondCSI || !isCSI
		}
	}
	s.Warnings = append(c.deletedInUseWarnings(namespace, driver), c.summarize(others)...)
	return s
}

func (c *Cluster) findings(namespace, driver string) []Finding {
	all, conflicting := c.allConflicts(namespace, driver)
	// A busy cluster always has pods that are just starting. They aren't worth reading all events.
	isSuspect := func(pod *corev1.Pod) bool {
		isStarting := pod.Spec.NodeName != "" && c.Now.Sub(waitingSince(pod)) < patience
		return !isStarting && c.isFollowed(pod) && !conflicting.Has(pod)
	}

	for _, key := range c.suspects() {
		inNamespace := namespace == "" || namespace == key.Namespace
		ofDriver := driver == "" || driver == c.DriverOf(key)
		switch claim, isMissing := c.claim(key.Namespace, key.Name); {
		case !inNamespace, !ofDriver:
		case isMissing:
			all = append(all, Finding{Wait: c.OfMissing(key), Claim: key})
		case claim == nil:
		case ClaimWaits(claim):
			all = append(all, Finding{Wait: c.creation(key), Claim: key}, Finding{Wait: c.NameClash(claim), Claim: key})
		default:
			all = append(all, c.ofBound(claim, filter(c.TroubledPods.seen().using(claim), isSuspect), use.wait)...)
		}
	}
	return all
}

// suspects returns the names of the PVCs that may have a finding, sorted. They needn't exist.
func (c *Cluster) suspects() []types.NamespacedName {
	keys := sets.New[types.NamespacedName]()
	for key, claim := range c.Claims.seen() {
		if c.Concerns(claim) {
			keys.Insert(key)
		}
	}
	for key, pods := range c.TroubledPods.seen() {
		if slices.ContainsFunc(pods, awaitsStart) {
			keys.Insert(key)
		}
	}
	for _, workloads := range c.Workloads.seen() {
		for _, w := range workloads {
			keys.Insert(w.nextClaims()...)
		}
	}
	return slices.SortedFunc(maps.Keys(keys), compareKeys)
}

func compareKeys(a, b types.NamespacedName) int {
	return cmp.Or(strings.Compare(a.Namespace, b.Namespace), strings.Compare(a.Name, b.Name))
}

// DriverOf returns the driver that a PVC has, or would have if its StatefulSet could create it.
// The result is locate.NoDriver if there is none.
func (c *Cluster) DriverOf(key types.NamespacedName) string {
	if claim := c.Claims.seen()[key]; claim != nil {
		if pv := c.PVs[claim.Spec.VolumeName]; pv != nil {
			return locate.VolumeDriver(pv)
		}
		return c.Classes.DriverOf(claim)
	}

	for _, w := range c.workloadsOf(key) {
		if template, _ := w.templateOf(key.Name); template != nil {
			claim := *template
			claim.Spec.StorageClassName = cmp.Or(claim.Spec.StorageClassName, new(c.Classes.Default()))
			return c.Classes.DriverOf(&claim)
		}
	}
	return locate.NoDriver
}

// summarize returns a sentence for each cause among the findings.
func (c *Cluster) summarize(findings []Finding) (warnings []string) {
	var groups []sets.Set[string]
	index := map[string]int{}
	for _, f := range findings {
		state := "does not exist:"
		own := f.Names()
		if claim := c.Claims.seen()[f.Claim]; claim != nil {
			state = "is " + strings.ToLower(string(claim.Status.Phase)) + ", but"
			own = append(own, claim.Spec.VolumeName)
		}

		pattern := state + Pattern(f.Cause, own)
		if _, known := index[pattern]; !known {
			index[pattern] = len(groups)
			groups = append(groups, sets.New[string]())
			warnings = append(warnings, fmt.Sprintf("PVC %s %s %s", Quote(f.Claim.String()), state, f.Cause))
		}
		groups[index[pattern]].Insert(Quote(f.Claim.String()))
	}

	for i, names := range groups {
		if len(names) > 1 {
			warnings[i] += fmt.Sprintf(". %d PVCs have this problem: %s", len(names), Enumerate(names.UnsortedList(), ", "))
		}
	}
	return warnings
}

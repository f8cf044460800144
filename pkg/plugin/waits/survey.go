package waits

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/csi-sidecars/external-provisioner/pkg/base/lists"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
)

// Survey is what the commands status and explain -A report about the problems of many PVCs that
// provisioning can't solve.
type Survey struct {
	// Decisive has the findings that make a CSI driver's PVC stuck, now or once they have lasted.
	Decisive []Finding
	// Warnings has sentences about all other findings that need attention.
	Warnings []string
	// BeyondCSI reports that a warning is about a PVC without a CSI driver, which gets no verdict.
	BeyondCSI bool
}

// Survey collects the findings about the PVCs of a namespace and a driver. An empty namespace or
// driver selects all.
func (c *Cluster) Survey(namespace, driver string) Survey {
	covered := scope{namespace: namespace, driver: driver}

	var survey Survey
	var toWarnOf []Finding
	for _, finding := range c.findingsIn(covered) {
		switch isCSI := c.DriverOf(finding.Claim) != locate.NoDriver; {
		case finding.Reason != "" && isCSI:
			survey.Decisive = append(survey.Decisive, finding)
		case finding.Stuck(c.Now):
			toWarnOf = append(toWarnOf, finding)
			survey.BeyondCSI = survey.BeyondCSI || !isCSI
		}
	}

	// The shields come first, because only the first few warnings are shown, and a rollback relies on this one.
	survey.Warnings = slices.Concat(
		c.staleShieldWarnings(covered), c.deletedInUseWarnings(covered), c.groupIntoWarnings(toWarnOf))
	return survey
}

// scope selects the objects that a Survey covers. An empty field selects all.
type scope struct {
	namespace string
	driver    string
}

func (s scope) hasNamespace(namespace string) bool {
	return s.namespace == "" || s.namespace == namespace
}

func (s scope) hasDriver(driver string) bool {
	return s.driver == "" || s.driver == driver
}

// findingsIn returns the findings about all PVCs in the scope. Some may have the zero Wait.
func (c *Cluster) findingsIn(s scope) []Finding {
	findings, podsWithConflict := c.conflictFindings(s)
	needsExplanation := func(pod *corev1.Pod) bool {
		// A busy cluster always has pods that are just starting. They aren't worth reading all
		// events.
		isStarting := pod.Spec.NodeName != "" && c.Now.Sub(waitingSince(pod)) < stuckAfter
		return !isStarting && c.isWorthReporting(pod) && !podsWithConflict.Has(pod)
	}

	for _, key := range c.claimsToSurvey() {
		hasOtherDriver := s.driver != "" && s.driver != c.DriverOf(key)
		if hasOtherDriver || !s.hasNamespace(key.Namespace) {
			continue
		}

		switch claim, isMissing := c.findClaim(key.Namespace, key.Name); {
		case isMissing:
			findings = append(findings, Finding{Wait: c.OfMissing(key), Claim: key})
		case claim == nil:
			// The PVC could not be read, so nothing is known about it.
		case ClaimWaits(claim):
			// OfClaim explains the PVC's own wait. These findings are about its pods.
			findings = append(findings,
				Finding{Wait: c.waitForWorkloads(key), Claim: key},
				Finding{Wait: c.NameClash(claim), Claim: key},
			)
		default:
			pods := lists.Filter(c.TroubledPods.bestEffort().using(claim), needsExplanation)
			findings = append(findings, c.findingsOfBound(claim, pods, podClaim.briefWait)...)
		}
	}
	return findings
}

// claimsToSurvey returns the sorted names of the PVCs that may have a finding. They need not exist.
func (c *Cluster) claimsToSurvey() []types.NamespacedName {
	keys := sets.New[types.NamespacedName]()
	for key, claim := range c.Claims.bestEffort() {
		if c.Concerns(claim) {
			keys.Insert(key)
		}
	}
	for key, pods := range c.TroubledPods.bestEffort() {
		if slices.ContainsFunc(pods, awaitsStart) {
			keys.Insert(key)
		}
	}
	for _, summaries := range c.Workloads.bestEffort() {
		for _, summary := range summaries {
			keys.Insert(summary.claimsThroughNextPod()...)
		}
	}
	return slices.SortedFunc(maps.Keys(keys), compareKeys)
}

// Concerns reports whether Survey needs the PVC, so that a caller can drop the healthy ones.
func (c *Cluster) Concerns(claim *corev1.PersistentVolumeClaim) bool {
	namespace := c.Namespaces.bestEffort()[claim.Namespace]
	if namespace != nil && namespace.DeletionTimestamp != nil {
		return true
	}

	isChanging := isExpanding(claim) || claim.Status.ModifyVolumeStatus != nil
	if ClaimWaits(claim) || isChanging || IsDeletedInUse(c.PVs[claim.Spec.VolumeName]) {
		return true
	}

	key := KeyOf(claim)
	hasTroubledPod := slices.ContainsFunc(c.TroubledPods.bestEffort()[key], IsTroubled)
	return hasTroubledPod || len(c.workloadsUsing(key)) > 0
}

// DriverOf returns the driver that a PVC has, or would have if its StatefulSet could create it.
// The result is locate.NoDriver if there is none.
func (c *Cluster) DriverOf(key types.NamespacedName) string {
	if claim := c.Claims.bestEffort()[key]; claim != nil {
		if pv := c.PVs[claim.Spec.VolumeName]; pv != nil {
			return locate.VolumeDriver(pv)
		}
		return c.Classes.DriverOf(claim)
	}

	for _, summary := range c.workloadsUsing(key) {
		template, _ := summary.templateOf(key.Name)
		if template == nil {
			continue
		}
		claim := *template
		if claim.Spec.StorageClassName == nil {
			// The API server would fill in the default class.
			claim.Spec.StorageClassName = new(c.Classes.Default())
		}
		return c.Classes.DriverOf(&claim)
	}
	return locate.NoDriver
}

// groupIntoWarnings returns one warning for each distinct cause among the findings. A warning
// describes the first PVC with that cause and, if there are several, lists them.
func (c *Cluster) groupIntoWarnings(findings []Finding) []string {
	type group struct {
		warning string
		claims  sets.Set[string]
	}
	var groups []*group
	byPattern := map[string]*group{}

	for _, finding := range findings {
		state := "does not exist:"
		ownNames := finding.Names()
		if claim := c.Claims.bestEffort()[finding.Claim]; claim != nil {
			state = "is " + strings.ToLower(string(claim.Status.Phase)) + ", but"
			ownNames = append(ownNames, claim.Spec.VolumeName)
		}

		claimName := Quote(finding.Claim.String())
		pattern := state + Pattern(finding.Cause, ownNames)
		if byPattern[pattern] == nil {
			byPattern[pattern] = &group{
				warning: fmt.Sprintf("PVC %s %s %s", claimName, state, finding.Cause),
				claims:  sets.New[string](),
			}
			groups = append(groups, byPattern[pattern])
		}
		byPattern[pattern].claims.Insert(claimName)
	}

	var warnings []string
	for _, g := range groups {
		warning := g.warning
		if count := len(g.claims); count > 1 {
			warning += fmt.Sprintf(". %d PVCs have this problem: %s", count, Enumerate(g.claims.UnsortedList(), ", "))
		}
		warnings = append(warnings, warning)
	}
	return warnings
}

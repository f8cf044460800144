package locate

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
)

// This file determines whether a driver has a working sidecar, among all workloads of the cluster.

// Health returns the state of the driver's sidecar. In node deployment, node selects the pod, and
// "" stands for the healthiest pod.
func (inv *Inventory) Health(driver string, leadership Leadership, node string, now time.Time) Health {
	hasLeader := leadership.Err == nil

	var results []Health
	for _, sidecar := range inv.SidecarsOf(driver) {
		// While there is a leader, no other workload matters.
		if hasLeader && len(sidecar.Leaders(leadership)) == 0 {
			continue
		}
		health := sidecar.Health(leadership, node, now)
		results = append(results, sidecar.asDriverHealth(health, leadership))
	}

	switch {
	case len(results) > 0:
		return healthiest(results)
	case hasLeader:
		// The leader belongs to none of the known workloads, but its Lease shows that it works.
		return leadership.Health()
	}
	return inv.healthWithoutSidecar(driver, leadership, now)
}

// asDriverHealth returns the workload's health as that of its driver. If the driver was guessed, the
// cause says so, because the workload may belong to a driver that no object names.
func (d *Deployed) asDriverHealth(health Health, leadership Leadership) Health {
	blamesWorkload := health.State != Active && health.Cause != leadership.Health().Cause
	if d.Guessed && blamesWorkload {
		health.Cause = fmt.Sprintf("the driver's sidecar might be in %s, because %s; if so, %s",
			d, d.Evidence, health.Cause)
		health.Detail = ""
	}
	return health
}

// healthWithoutSidecar returns the state of a driver that has neither a leader nor a known workload.
func (inv *Inventory) healthWithoutSidecar(driver string, leadership Leadership, now time.Time) Health {
	if !inv.IsCSI(driver) {
		return Health{State: Unknown, Cause: "provisioner " + driver + " is not a CSI driver: see its own log"}
	}

	// More can be concluded only if the driver has neither a leader Lease nor a live record of a
	// central sidecar, and everything could be listed.
	health := leadership.Health()
	if !errors.Is(leadership.Err, errNoLeases) || inv.Err() != nil {
		return health
	}

	installed := inv.installedDrivers()
	installedNames := strings.Join(sets.List(installed), ", ")
	possibleSidecars := inv.possibleSidecarsOf(driver)
	switch {
	case len(installed) == 0:
		// No driver is known at all, so there is nothing to compare the name with.
		return health
	case installed.Has(driver) && len(possibleSidecars) == 0:
		// The name is right, and there is no workload to point to.
		return health
	case installed.Has(driver):
		return withLikeliestSidecar(health, mostSimilarlyNamed(driver, possibleSidecars), leadership, now)
	case len(possibleSidecars) == 0:
		return down(ReasonNotInstalled, "no driver %s is installed: check the provisioner of the StorageClass; "+
			"the installed drivers are %s", driver, installedNames)
	}

	// Either an unidentified sidecar serves the driver, or the driver's name is misspelt.
	health.Cause += fmt.Sprintf("; check the provisioner of the StorageClass too: the installed drivers are %s",
		installedNames)
	return health
}

// installedDrivers returns the drivers that are registered or have a sidecar. A driver whose name is
// unknown, but whose sidecar has a leader Lease, is represented by a description for the user.
func (inv *Inventory) installedDrivers() sets.Set[string] {
	installed := inv.Registered.Clone()
	for _, sidecar := range inv.Sidecars {
		installed.Insert(sidecar.Driver)
		if sidecar.Lease != nil {
			installed.Insert("the driver of " + sidecar.String())
		}
	}
	return installed.Delete("")
}

// possibleSidecarsOf returns the sidecars whose driver is unknown, except for those that must belong
// to a driver other than the given one.
func (inv *Inventory) possibleSidecarsOf(driver string) []*Deployed {
	return slices.DeleteFunc(inv.SidecarsOf(""), func(sidecar *Deployed) bool {
		hasOtherLease := sidecar.Lease != nil
		hasOnlyOtherCandidates := len(sidecar.Candidates) > 0 && !slices.Contains(sidecar.Candidates, driver)
		return hasOtherLease || hasOnlyOtherCandidates
	})
}

// withLikeliestSidecar adds to the cause which of the sidecars may be the driver's: the first one
// that is down, or else the first of all. There must be at least one sidecar.
func withLikeliestSidecar(health Health, sidecars []*Deployed, leadership Leadership, now time.Time) Health {
	likeliest := sidecars[0]
	isDown := func(sidecar *Deployed) bool { return sidecar.Health(leadership, "", now).State == Down }
	if i := slices.IndexFunc(sidecars, isDown); i >= 0 {
		likeliest = sidecars[i]
	}

	health.Cause += fmt.Sprintf("; its sidecar might be in %s", likeliest)
	if sidecarHealth := likeliest.Health(leadership, "", now); sidecarHealth.State == Down {
		health.Cause += ", where " + sidecarHealth.Cause
		health.Kubectl = sidecarHealth.Kubectl
		health.Check = sidecarHealth.Check
	}
	return health
}

// mostSimilarlyNamed returns the sidecars whose namespace and workload name share the most words
// with the driver's name. If none shares a word, it returns them all.
func mostSimilarlyNamed(driver string, sidecars []*Deployed) []*Deployed {
	driverWords := wordsOfName(driver)
	bySharedWords := map[int][]*Deployed{}
	most := 0
	for _, sidecar := range sidecars {
		sidecarWords := wordsOfName(sidecar.Pod.Namespace + "-" + sidecar.Name)
		shared := len(driverWords.Intersection(sidecarWords))
		bySharedWords[shared] = append(bySharedWords[shared], sidecar)
		most = max(most, shared)
	}
	return bySharedWords[most]
}

// wordsOfName splits a name at dots and hyphens. It leaves out "csi", which distinguishes no driver.
func wordsOfName(name string) sets.Set[string] {
	words := strings.Split(strings.ReplaceAll(name, ".", "-"), "-")
	return sets.New(words...).Delete("csi")
}

// Rivalry reports whether the driver has live leader Leases in several namespaces, and describes
// that fault. Health leaves it out: each of these sidecars works, so the fault is not the reason why
// a claim or a volume waits.
func (inv *Inventory) Rivalry(driver string) (Health, bool) {
	live := leasesHeldAt(currentLeases(inv.leaderLeases(driver), inv.LeasesAsOf), inv.LeasesAsOf)
	if len(live) < 2 {
		return Health{}, false
	}

	var leaders []string
	for _, lease := range live {
		holder := inv.describeHolder(driver, lease)
		leaders = append(leaders, fmt.Sprintf("%s holds the leader lease in namespace %s", holder, lease.Namespace))
	}
	health := down(ReasonTwoLeaders, "%d sidecars create and delete the driver's volumes, "+
		"without coordinating with each other: %s; stop all but one", len(live), strings.Join(leaders, ", and "))
	health.Kubectl = hint.Spell("kubectl get leases -A --field-selector=metadata.name=%s", live[0].Name)
	return health, true
}

// describeHolder names the workload that holds a leader Lease of the driver. If that workload is
// unknown, it uses the Lease's holderIdentity.
func (inv *Inventory) describeHolder(driver string, lease *coordinationv1.Lease) string {
	leadership := LeadershipOf(driver, lease, nil, nil, inv.LeasesAsOf)

	name := holderOf(lease)
	for _, sidecar := range inv.SidecarsOf(driver) {
		if sidecar.LeaseNamespace() == lease.Namespace && len(sidecar.Leaders(leadership)) > 0 {
			name = sidecar.String()
			break
		}
	}
	if leadership.RunsOriginal() {
		name += " (external-provisioner)"
	}
	return name
}

package status

import (
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/waits"
)

// followClaims returns the cluster for package waits, with the lists that the snapshot already has.
func (s *snapshot) followClaims(now time.Time) *waits.Cluster {
	c := &s.followed.Cluster
	c.Now = now
	c.Claims = waits.Known(s.claims, s.claimsErr)
	c.Pods = waits.Known(s.pods, s.PodsErr)
	c.PendingPods = c.Pods
	c.Workloads = waits.Known(s.workloads, s.WorkloadsErr)
	c.Attachments = waits.Known(s.attachments, s.attachmentsErr)
	if s.pvsErr == nil {
		c.PVs = s.pvs
	}
	if s.ClassesErr == nil {
		c.Classes = s.Classes
	}
	return c
}

// addFindings gives the drivers the pods and PVCs that can be stuck although provisioning is done.
// It returns the other findings as warnings.
func (all drivers) addFindings(s *snapshot, v view) (warnings []string) {
	c := s.followClaims(v.now)
	conflicts, _ := c.Conflicts() // The snapshot has the error.
	all.addConflicts(s, v, conflicts)

	var others []waits.Finding
	seen := sets.New[*corev1.Pod]()
	for _, f := range c.Survey(v.namespace, v.only, conflicts) {
		name := c.DriverOf(f.Claim)
		w := waiter{
			Wait:  f.Wait,
			name:  f.Claim.String(),
			words: []string{f.Claim.Namespace, f.Claim.Name},
			next:  fmt.Sprintf("explain -n %s %s", f.Claim.Namespace, f.Claim.Name),
		}
		switch {
		case f.Reason == "", name == locate.NoDriver:
			if f.Stuck(v.now) {
				others = append(others, f)
			}
		case f.Pod == nil:
			w.claim = s.claims[f.Claim]
			d := all.of(name, s, v)
			d.doomed = append(d.doomed, w)
		case !seen.Has(f.Pod):
			seen.Insert(f.Pod)
			w.name = waits.KeyOf(f.Pod).String()
			d := all.of(name, s, v)
			d.stranded = append(d.stranded, w)
		}
	}
	return c.Warnings(others)
}

// addConflicts gives each pod whose volumes exclude each other to one driver.
func (all drivers) addConflicts(s *snapshot, v view, conflicts []waits.Conflict) {
	seen := sets.New[*corev1.Pod]()
	for _, c := range conflicts {
		mount, found := c.MountOf(v.only)
		if !found || !v.shows(c.Pod.Namespace) || seen.Has(c.Pod) {
			continue
		}
		seen.Insert(c.Pod)
		d := all.of(locate.VolumeDriver(mount.PV), s, v)
		d.stranded = append(d.stranded, waiter{
			Wait:  c.Wait,
			name:  c.Pod.Namespace + "/" + c.Pod.Name,
			words: []string{c.Older.Claim.Name, c.Newer.Claim.Name},
			next:  fmt.Sprintf("explain -n %s %s", c.Pod.Namespace, mount.Claim.Name),
		})
	}
}

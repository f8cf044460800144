package status

import (
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/waits"
)

// followClaims returns the cluster for package waits, with the lists that the snapshot already has.
func (s *snapshot) followClaims(now time.Time) *waits.Cluster {
	c := &s.followed.Cluster
	c.Now = now
	c.Claims = waits.Known(s.claims, s.claimsErr)
	c.Pods = waits.Known(s.pods, s.PodsErr)
	c.TroubledPods = c.Pods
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
func (all drivers) addFindings(s *snapshot, v view, findings []waits.Finding) {
	seen := sets.New[*corev1.Pod]()
	for _, f := range findings {
		w := waiter{
			Wait:  f.Wait,
			name:  f.Claim.String(),
			words: f.Names(),
			next:  fmt.Sprintf("explain -n %s %s", f.Claim.Namespace, f.Claim.Name),
		}
		switch d := all.of(s.followed.DriverOf(f.Claim), s, v); {
		case f.Pod == nil:
			w.claim = s.claims[f.Claim]
			d.doomed = append(d.doomed, w)
		case !seen.Has(f.Pod):
			seen.Insert(f.Pod)
			w.name = waits.KeyOf(f.Pod).String()
			d.stranded = append(d.stranded, w)
		}
	}
}

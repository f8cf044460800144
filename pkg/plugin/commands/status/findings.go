package status

// This file connects the cluster state to waits.Cluster.Survey, which finds the problems that
// provisioning can't solve, such as a pod whose volumes are in different zones.

import (
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/csi-sidecars/external-provisioner/pkg/plugin/waits"
)

// prepareCluster gives the on-demand reader the lists that the cluster state already has, so that they
// aren't read again. It returns the reader's waits.Cluster.
func (s *clusterState) prepareCluster(now time.Time) *waits.Cluster {
	c := &s.onDemand.Cluster
	c.Now = now
	c.Claims = waits.Known(s.claims, s.claimsErr)
	c.Pods = waits.Known(s.pods, s.PodsErr)
	c.TroubledPods = c.Pods
	c.Workloads = waits.Known(s.workloads, s.WorkloadsErr)
	c.Attachments = waits.Known(s.attachments, s.attachmentsErr)

	// These two fields have no error beside them. They stay nil if their list is incomplete.
	if s.pvsErr == nil {
		c.PVs = s.pvs
	}
	if s.ClassesErr == nil {
		c.Classes = s.Classes
	}
	return c
}

// addFindings assigns to their drivers the pods and PVCs that can be stuck although provisioning is
// done. The findings are those of waits.Survey.Decisive.
func (byName drivers) addFindings(state *clusterState, v view, findings []waits.Finding) {
	seenPods := sets.New[*corev1.Pod]()
	for _, finding := range findings {
		d := byName.getOrAdd(state.onDemand.DriverOf(finding.Claim), state, v)
		object := waitingObject{
			Wait:     finding.Wait,
			ownNames: finding.Names(),
			next:     explainClaimCommand(finding.Claim.Namespace, finding.Claim.Name),
		}

		switch {
		case finding.Pod == nil:
			// A finding without a pod is about a bound PVC whose namespace is being deleted.
			object.name = finding.Claim.String()
			object.claim = state.claims[finding.Claim]
			d.claimsOfDeletedNamespaces = append(d.claimsOfDeletedNamespaces, object)
		case !seenPods.Has(finding.Pod):
			// A pod can have a finding for each of its PVCs, but is counted only once.
			seenPods.Insert(finding.Pod)
			object.name = waits.KeyOf(finding.Pod).String()
			d.strandedPods = append(d.strandedPods, object)
		}
	}
}

package cluster

import (
	"context"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// Vacate deletes what would keep controllers busy after a test. Errors are ignored: the control plane is temporary.
//
// The namespace itself stays, unless a node may run its workloads. The namespace controller would make about a hundred
// requests for it, more than most tests.
func (c *Cluster) Vacate(ctx context.Context, namespace string) {
	core, now, all := c.clientset.CoreV1(), metav1.DeleteOptions{}, metav1.ListOptions{}
	if c.opts.Nodes {
		_ = core.Namespaces().Delete(ctx, namespace, now)
		return
	}
	_ = core.Pods(namespace).DeleteCollection(ctx, now, all)
	_ = core.PersistentVolumeClaims(namespace).DeleteCollection(ctx, now, all)
	_ = c.clientset.CoordinationV1().Leases(namespace).DeleteCollection(ctx, now, all)
	_ = c.clientset.AppsV1().Deployments(namespace).DeleteCollection(ctx, now, all)
	_ = c.clientset.AppsV1().DaemonSets(namespace).DeleteCollection(ctx, now, all)
}

package nodelabel

import (
	"context"
	"fmt"
	"strconv"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/kubernetes"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
)

// shortestPause is the least time between two rounds. Jitter extends it to up to twice as long.
const shortestPause = 30 * time.Minute

// Run corrects the groups of the node's PVs at once, and then in rounds until ctx ends. That hides the
// PVs of external-provisioner from other nodes, and reveals a PV that has been moved to one of them.
func (l *Labeler) Run(ctx context.Context, client kubernetes.Interface) {
	wait.JitterUntilWithContext(ctx, func(ctx context.Context) { l.relabel(ctx, client) }, shortestPause, 1, true)
}

// relabel is one round. It leaves whatever fails to the next one.
func (l *Labeler) relabel(ctx context.Context, client kubernetes.Interface) {
	logger, pvs := klog.FromContext(ctx), client.CoreV1().PersistentVolumes()
	// With version 0, the API server uses its watch cache. Otherwise it might read all PVs from etcd.
	list, err := pvs.List(ctx, metav1.ListOptions{LabelSelector: l.ownerLabels().String(), ResourceVersion: "0"})
	if err != nil {
		if ctx.Err() == nil {
			logger.Error(err, "Cannot list this node's PersistentVolumes to check their labels, trying again within an hour")
		}
		return
	}

	for i := range list.Items {
		pv := &list.Items[i]
		group := l.groupFor(pv)
		if pv.Labels[wellknown.LabelNodeGroup] == group {
			continue
		}
		_, err := pvs.Patch(ctx, pv.Name, types.MergePatchType, groupPatch(pv, group), metav1.PatchOptions{})
		if err != nil && ctx.Err() == nil {
			logger.Error(err, "Cannot change the label of a PersistentVolume, trying again within an hour",
				"PV", klog.KObj(pv), "label", wellknown.LabelNodeGroup, "wanted", group)
		}
	}
}

// groupPatch sets the group of pv, or removes it if group is empty. The patch fails if pv has changed,
// because the list may be stale, and the PV may since have been moved to another node.
func groupPatch(pv *corev1.PersistentVolume, group string) []byte {
	value := "null"
	if group != "" {
		value = strconv.Quote(group)
	}
	return fmt.Appendf(nil, `{"metadata":{"resourceVersion":%q,"labels":{%q:%s}}}`, pv.ResourceVersion, wellknown.LabelNodeGroup, value)
}

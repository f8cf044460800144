package provisioner

import (
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// reselectionPause is how long a node that was removed from a claim is not tried for it again. The
// scheduler backs off by itself, but another controller may select the same node immediately.
const reselectionPause = time.Second

// givenBack remembers the selected nodes that were just removed from claims. It is not part of a
// claim's state, which is dropped while no node is selected. Safe for concurrent use.
type givenBack struct {
	until sync.Map // from selection to time.Time
}

type selection struct {
	claim types.UID
	node  string
}

func (g *givenBack) add(claim types.UID, node string) {
	key, until := selection{claim, node}, time.Now().Add(reselectionPause)
	g.until.Store(key, until)
	time.AfterFunc(reselectionPause, func() { g.until.CompareAndDelete(key, until) })
}

// pause returns how long the claim, which may be nil, must wait before its selected node is tried.
func (g *givenBack) pause(claim *corev1.PersistentVolumeClaim) time.Duration {
	if claim == nil {
		return 0
	}
	value, _ := g.until.Load(selection{claim.UID, volume.SelectedNode(claim)})
	if until, found := value.(time.Time); found {
		return time.Until(until)
	}
	return 0
}

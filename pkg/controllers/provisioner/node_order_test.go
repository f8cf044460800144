package provisioner

import (
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/nodedeployment"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/fixture"
)

// peers are the nodes with the driver. They are known after a number of calls.
type peers struct {
	nodes []string
	after int64
	asked atomic.Int64
}

func (p *peers) Ready() bool     { return p.asked.Add(1) > p.after }
func (p *peers) Nodes() []string { return p.nodes }

// withPeers configures node deployment for the node "here". If it is not the first node for a claim, it waits for 10 to 20 s.
func withPeers(p *peers) func(*setup) {
	return func(cfg *setup) {
		onNode(cfg)
		contention, err := nodedeployment.NewContention(nodedeployment.ContentionConfig{Base: 20 * time.Second, Max: time.Minute, Random: func() float64 { return 0 }})
		if err != nil {
			panic(err)
		}
		cfg.Node.Contention = contention
		if p != nil {
			cfg.Node.Peers = p
		}
	}
}

// uidAt returns a UID of a claim for which the node "here" has that place in the order of the nodes.
func uidAt(t *testing.T, place int, nodes []string) string {
	t.Helper()
	for c := 'a'; c <= 'z'; c++ {
		if nodedeployment.OrderOf(types.UID(c), "here", nodes).Place == place {
			return string(c)
		}
	}
	t.Fatalf("no claim for which the node is at place %d", place)
	return ""
}

// The first node takes a claim at once, and the second one half a base delay later if the first did not. Without a known order, the delays
// are random.
func TestOrderOfNodes(t *testing.T) {
	t.Parallel()
	nodes := []string{"here", "there", "yonder"}
	first, second := uidAt(t, 0, nodes), uidAt(t, 1, nodes)
	allowed := []corev1.TopologySelectorTerm{{}}
	for name, tc := range map[string]struct {
		uid     string
		peers   *peers
		allowed []corev1.TopologySelectorTerm
		within  time.Duration // from before until then the claim is taken
		after   time.Duration
	}{
		"the first":                        {uid: first, peers: &peers{nodes: nodes}, within: 100 * time.Millisecond},
		"the first, known later":           {uid: first, peers: &peers{nodes: nodes, after: 20}, after: 900 * time.Millisecond, within: 1100 * time.Millisecond},
		"the second":                       {uid: second, peers: &peers{nodes: nodes}, after: 13 * time.Second, within: 14 * time.Second},
		"the second, of two by now":        {uid: second, peers: &peers{nodes: []string{"here", "there"}}, within: 16 * time.Second},
		"nobody can be read":               {uid: first, peers: &peers{}, after: 19 * time.Second, within: 21 * time.Second},
		"this node is not among them":      {uid: first, peers: &peers{nodes: nodes[1:]}, after: 19 * time.Second, within: 21 * time.Second},
		"nobody is asked":                  {uid: first, after: 19 * time.Second, within: 21 * time.Second},
		"the class has allowed topologies": {uid: first, peers: &peers{nodes: nodes}, allowed: allowed, after: 19 * time.Second, within: 21 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, withPeers(tc.peers), func(t *testing.T, w *world) {
				class := fixture.Class("slow").UID("class-2").Provisioner(driverName).Obj()
				class.AllowedTopologies = tc.allowed
				w.put(class)
				w.put(fixture.Claim("c").UID(tc.uid).Class("slow").For(driverName).Obj())
				w.pass(tc.after)
				if node := w.live("c").Annotations[wellknown.AnnSelectedNode]; tc.after > 0 && node != "" {
					t.Fatalf("taken within %s", tc.after)
				}
				w.pass(tc.within - tc.after)
				if node := w.live("c").Annotations[wellknown.AnnSelectedNode]; node != "here" {
					t.Errorf("not taken within %s", tc.within)
				}
			})
		})
	}
}

// The first node refuses a claim. It then leaves the base delay to the others, also after one of them has refused, too.
func TestFullNodeLeavesClaimToOthers(t *testing.T) {
	t.Parallel()
	nodes := []string{"here", "there", "yonder"}
	exhausted := answer{code: codes.ResourceExhausted}
	for name, script := range map[string][]answer{
		"at the first call":      {exhausted},
		"with an open operation": {noAnswer, exhausted},
	} {
		t.Run(name, func(t *testing.T) {
			edit := func(cfg *setup) {
				withPeers(&peers{nodes: nodes})(cfg)
				cfg.Settings.Capabilities.Topology = true
			}
			inWorld(t, edit, func(t *testing.T, w *world) {
				selectedAfter := func(d time.Duration, want string) {
					t.Helper()
					w.pass(d)
					if got := w.live("c").Annotations[wellknown.AnnSelectedNode]; got != want {
						t.Fatalf("selected node %q after calls at %v, want %q", got, w.driver.at(), want)
					}
				}
				w.driver.answers(script...)
				w.put(fixture.Claim("c").UID(uidAt(t, 0, nodes)).Class("fast").For(driverName).Obj())
				selectedAfter(20*time.Second, "")
				w.change("c", func(c *corev1.PersistentVolumeClaim) { c.Annotations[wellknown.AnnSelectedNode] = "there" })
				selectedAfter(time.Minute, "there")
				w.change("c", func(c *corev1.PersistentVolumeClaim) { delete(c.Annotations, wellknown.AnnSelectedNode) })
				selectedAfter(20*time.Second, "")
				selectedAfter(2*time.Second, "here")
			})
		})
	}
}

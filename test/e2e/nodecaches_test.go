package e2e

import (
	"fmt"
	"net/http"
	"path"
	"sync"
	"testing"
	"time"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/apiproxy"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// readsByNode counts the GET requests of the sidecars, by the name of the object and then by node.
type readsByNode struct {
	mu     sync.Mutex
	counts map[string]map[string]int
	// until is the end of the count. It is zero while there is none.
	until time.Time
}

// countFor starts a new count.
func (r *readsByNode) countFor(d time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.counts, r.until = map[string]map[string]int{}, time.Now().Add(d)
}

func (r *readsByNode) hooks(node string) apiproxy.Hooks {
	return apiproxy.Hooks{Request: func(_ http.ResponseWriter, request *http.Request) bool {
		r.mu.Lock()
		defer r.mu.Unlock()
		if name := path.Base(request.URL.Path); request.Method == http.MethodGet && time.Now().Before(r.until) {
			if r.counts[name] == nil {
				r.counts[name] = map[string]int{}
			}
			r.counts[name][node]++
		}
		return false
	}}
}

func (r *readsByNode) of(name string) (reads, nodes int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, count := range r.counts[name] {
		reads += count
	}
	return reads, len(r.counts[name])
}

func TestFewNodesReadTheSourceOfAClone(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "eight sidecars")
	s, reads := zonalEnvironment(t), &readsByNode{}
	nodes := []string{"a", "b", "c", "d", "e", "f", "g", "h"}
	s.createZones(nodes...)
	class := s.Class(t, fixture.Class("c"))
	for _, node := range nodes {
		o := s.Options("--node-deployment", "--strict-topology")
		if node != "a" {
			o.Socket = memdriver.Serve(t, memdriver.Config{Name: s.Driver.Name(), Topology: map[string]string{zoneKey: node}}).Socket()
		}
		o.Env = []string{"NODE_NAME=" + s.Namespace + "-" + node, "POD_NAME=pod-" + node}
		o.Kubeconfig = apiproxy.Start(t, o.Kubeconfig, reads.hooks(node))
		sidecar.Start(t, o).MustBeReady(t)
	}

	// The order of the nodes differs for each clone. From a minute on, further nodes may read.
	for i := range 4 {
		source, clone := fmt.Sprint("source-", i), fmt.Sprint("clone-", i)
		s.Claim(t, fixture.Claim(source).Class(class).SelectedNode(s.Namespace+"-a"))
		_, pv := s.Bound(t, source)

		reads.countFor(time.Minute)
		s.Claim(t, fixture.Claim(clone).Class(class).FromClaim(source))
		if claim, _ := s.Bound(t, clone); claim.Annotations[wellknown.AnnSelectedNode] != s.Namespace+"-a" {
			t.Errorf("%s is on node %s", clone, claim.Annotations[wellknown.AnnSelectedNode])
		}
		ofClaim, _ := reads.of(source)
		ofPV, _ := reads.of(pv.Name)
		if ofClaim+ofPV > 6 {
			t.Errorf("%s has cost %d reads of its source and %d of that PV, want at most 6 in all", clone, ofClaim, ofPV)
		}
	}

	reads.countFor(time.Minute)
	s.Claim(t, fixture.Claim("early").Class(class).FromClaim("missing"))
	s.waitForFailure("early", "no node takes the PVC")
	await.Until(t, "the missing source has been read a few times", func() bool {
		count, _ := reads.of("missing")
		return count >= 8
	})
	if _, readers := reads.of("missing"); readers > 2 {
		t.Errorf("%d nodes have read the missing source, want at most 2", readers)
	}
}

package chaos

import (
	"context"
	"fmt"
	"net/http"
	"sync"
	"testing"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// killPoint kills a sidecar before or after one of its writes and calls, which are counted as points.
type killPoint struct {
	mu             sync.Mutex
	target         *sidecar.Sidecar
	killed         chan struct{}
	passed         int    // number of points so far
	writesInFlight int    // number of writes without a response
	index          int    // the point at which to kill
	name           string // of that point; "" before the kill
}

// reach counts a point and kills the target at the one with the index. It returns true for that one and all later ones.
func (p *killPoint) reach(name string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.passed++
	if p.passed == p.index+1 {
		p.name = name
		p.target.Kill()
		close(p.killed) // From here on name is read without the lock.
	}
	return p.passed > p.index
}

// faultFor counts a point before and a point after each write.
func (p *killPoint) faultFor(r *http.Request) fault {
	if !isWrite(r) {
		return fault{}
	}
	if p.reach("before " + describe(r)) {
		return fault{loseRequest: true}
	}
	p.mu.Lock()
	p.writesInFlight++
	p.mu.Unlock()
	return fault{afterResponse: func() {
		p.reach("after " + describe(r))
		p.mu.Lock()
		p.writesInFlight--
		p.mu.Unlock()
	}}
}

// idle reports whether no write is in flight.
func (p *killPoint) idle() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.writesInFlight == 0
}

// No volume leaks when the sidecar is killed before or after any write, or during any call to the driver. Each point is one run.
func TestKillAtAnyPointLeaksNothing(t *testing.T) {
	t.Parallel()
	for name, deletedMeanwhile := range map[string]bool{"the claim stays": false, "the claim is deleted meanwhile": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newEnvironment(t, cluster.Shared(t), memdriver.Config{}, "--timeout=1s") // after each kill a deletion waits three times as long
			class := s.Class(t, fixture.Class("c"))
			target := s.start(t)
			for index := 0; ; index++ {
				point, next := s.runWithKill(t, target, class, index, deletedMeanwhile)
				if point == "" {
					if index < 5 {
						t.Errorf("only %d points, want at least 5 for a valid test", index)
					}
					return
				}
				t.Logf("point %d: %s", index, point)
				target = next
			}
		})
	}
}

// runWithKill creates and deletes a claim and kills the sidecar at the point with that index. It returns the name of the point
// and the next sidecar. The name is "" if there are fewer points; with deletedMeanwhile only those before the claim is bound count.
func (s *environment) runWithKill(t *testing.T, target *sidecar.Sidecar, class string, index int, deletedMeanwhile bool) (string, *sidecar.Sidecar) {
	t.Helper()
	p := &killPoint{target: target, index: index, killed: make(chan struct{})}
	s.proxy.setFaults(p.faultFor)
	// The rule counts the calls that change volumes and never applies. The driver finishes its work, and the response is lost.
	removeRule := s.Driver.Add(memdriver.Rule{When: func(call memdriver.Call) bool {
		if call.Method == "CreateVolume" || call.Method == "DeleteVolume" {
			p.reach("call of " + call.Method)
		}
		return false
	}})
	claim := fmt.Sprintf("point-%d", index)
	s.Claim(t, fixture.Claim(claim).Class(class))
	deleted := false
	if s.waitForClaim(t, p, claim, isBound) {
		if deletedMeanwhile {
			return "", nil
		}
		s.DeleteClaim(t, claim)
		deleted = true
		if s.waitForClaim(t, p, claim, func(claim *corev1.PersistentVolumeClaim) bool { return claim == nil && s.isEmpty(t) }) {
			return "", nil
		}
	}
	s.proxy.setFaults(nil)
	removeRule()
	if deletedMeanwhile {
		s.DeleteClaim(t, claim)
		deleted = true
	}
	next := s.start(t)
	if !deleted {
		s.waitSettled(t, p.name)
		s.DeleteClaim(t, claim)
	}
	s.waitSettled(t, p.name)
	s.Empty(t)
	return p.name, next
}

// waitForClaim waits until the claim meets the condition and no write is in flight. It returns false if the sidecar was killed before.
func (s *environment) waitForClaim(t *testing.T, p *killPoint, name string, wanted func(*corev1.PersistentVolumeClaim) bool) bool {
	t.Helper()
	killed := false
	await.Eventually(t, "claim "+name+" meets the condition", func(ctx context.Context) (bool, error) {
		claim, err := s.Client.CoreV1().PersistentVolumeClaims(s.Namespace).Get(ctx, name, metav1.GetOptions{})
		if apierrors.IsNotFound(err) {
			claim, err = nil, nil
		}
		done := err == nil && wanted(claim) && p.idle()
		// Checked last, because the condition may hold only after the kill.
		select {
		case <-p.killed:
			killed = true
			return true, nil
		default:
			return done, err
		}
	})
	return !killed
}

func isBound(claim *corev1.PersistentVolumeClaim) bool {
	return claim != nil && claim.Status.Phase == corev1.ClaimBound && len(claim.Finalizers) == 1
}

func (s *environment) isEmpty(t *testing.T) bool {
	t.Helper()
	now, err := s.readState(t.Context())
	return err == nil && len(now.pvs)+len(now.volumes) == 0
}

package chaos

import (
	"context"
	"fmt"
	"net/http"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

const (
	usersPerClass = 10
	zone          = "topology.mem.csi/zone"
	// gracePeriod is the terminationGracePeriodSeconds of the pod.
	gracePeriod = 30 * time.Second
	// settleTimeout is the time for all claims and volumes to reach their final state after the last fault.
	settleTimeout = await.Patience
)

func segments() []map[string]string { return []map[string]string{{zone: "a"}, {zone: "b"}} }

func nodeName(segment map[string]string) string { return "node-" + segment[zone] }

// createNodes creates a node in each segment.
func (p *chaosRun) createNodes() {
	p.t.Helper()
	for _, segment := range segments() {
		cluster.Create(p.t, p.Client.CoreV1().Nodes().Create, fixture.Node(nodeName(segment), segment))
		csiNode := fixture.CSINode(nodeName(segment), p.Driver.Name(), segment)
		cluster.Create(p.t, p.Client.StorageV1().CSINodes().Create, csiNode)
	}
}

// pause waits for d. It returns false when the run is over.
func (p *chaosRun) pause(d time.Duration) bool {
	select {
	case <-time.After(d):
		return p.until.Err() == nil
	case <-p.until.Done():
		return false
	}
}

// recordInterruption records a restart of the sidecar or the driver: a response from before may be lost.
func (p *chaosRun) recordInterruption() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.interruptions = append(p.interruptions, time.Now())
}

// sourceClaim is the claim that others clone.
const sourceClaim = "source"

// createSource provisions sourceClaim without faults.
func (p *chaosRun) createSource(class string) {
	p.t.Helper()
	process := p.start(p.t)
	p.Claim(p.t, fixture.Claim(sourceClaim).Class(class).Size("1Mi"))
	p.Bound(p.t, sourceClaim)
	process.Kill()
}

// createAndDeleteClaims creates claims of the class and deletes most of them after a random time, bound or not.
func (p *chaosRun) createAndDeleteClaims(number int, class string) {
	claims := p.Client.CoreV1().PersistentVolumeClaims(p.Namespace)
	for i := 0; p.pause(p.random.between(0, 400*time.Millisecond)); i++ {
		name := fmt.Sprintf("claim-%d-%d", number, i)
		claim := fixture.Claim(name).Class(class).Size("1Mi").Namespace(p.Namespace)
		if p.random.chance(0.3) {
			claim.FromClaim(sourceClaim)
		}
		if _, err := claims.Create(p.until, claim.Obj(), metav1.CreateOptions{}); err != nil {
			continue // If the API server created the claim in spite of the error, checkResult finds it.
		}
		p.claims.Add(1)
		if !p.pause(p.random.between(0, 5*time.Second)) || p.random.chance(0.1) {
			continue // It stays until the end.
		}
		for claims.Delete(p.until, name, metav1.DeleteOptions{}) != nil && p.pause(300*time.Millisecond) {
		}
	}
}

// selectNodes chooses a node for each claim that waits for one, as the scheduler does, until ctx ends.
func (p *chaosRun) selectNodes(ctx context.Context, class string) {
	claims := p.Client.CoreV1().PersistentVolumeClaims(p.Namespace)
	for ctx.Err() == nil {
		list, err := claims.List(ctx, metav1.ListOptions{})
		if err != nil {
			list = &corev1.PersistentVolumeClaimList{}
		}
		for i := range list.Items {
			claim := &list.Items[i]
			if *claim.Spec.StorageClassName != class || claim.DeletionTimestamp != nil || claim.Spec.VolumeName != "" ||
				claim.Annotations[wellknown.AnnSelectedNode] != "" {
				continue
			}
			segment := segments()[0]
			if p.random.chance(0.5) {
				segment = segments()[1]
			}
			metav1.SetMetaDataAnnotation(&claim.ObjectMeta, wellknown.AnnSelectedNode, nodeName(segment))
			_, _ = claims.Update(ctx, claim, metav1.UpdateOptions{}) // The next iteration retries.
		}
		select {
		case <-time.After(100 * time.Millisecond):
		case <-ctx.Done():
		}
	}
}

func (p *chaosRun) restartDriver() {
	for p.pause(p.random.between(3*time.Second, 8*time.Second)) {
		p.Driver.Stop()
		p.recordInterruption()
		p.pause(p.random.between(0, time.Second))
		if err := p.Driver.Start(); err != nil {
			p.t.Error(err)
			return
		}
		p.driverRestarts.Add(1)
	}
}

// restartAPIServer restarts the API server in the middle of each 30 s.
func (p *chaosRun) restartAPIServer(duration time.Duration) {
	every := min(duration, 30*time.Second)
	for p.pause(every / 2) {
		p.Cluster.StopAPIServer()
		p.proxy.notReady.Store(true)
		p.pause(p.random.between(0, time.Second))
		if err := p.Cluster.StartAPIServer(context.WithoutCancel(p.until)); err != nil {
			p.t.Error(err)
			return
		}
		p.proxy.notReady.Store(false)
		p.apiRestarts.Add(1)
		p.pause(every / 2)
	}
}

// restartSidecar starts and stops the sidecar until the run is over. It is stopped at the end.
func (p *chaosRun) restartSidecar() {
	for p.until.Err() == nil {
		process := p.start(p.t)
		p.waitServing(process)
		p.pause(p.random.between(500*time.Millisecond, 4*time.Second))
		if p.random.chance(p.termination.killShare) {
			p.kills.Add(1)
			process.Kill()
			p.recordInterruption()
			continue
		}
		p.stops.Add(1)
		begin := time.Now()
		process.Terminate()
		ctx, cancel := context.WithTimeout(context.WithoutCancel(p.until), gracePeriod)
		if code, err := process.Wait(ctx); err != nil {
			p.t.Errorf("the sidecar did not stop within the grace period: %v", err)
			process.Kill()
		} else if code != 0 {
			p.t.Errorf("the sidecar stopped with %d", code)
		}
		cancel()
		p.stopTime.Add(int64(time.Since(begin)))
		p.recordInterruption()
	}
}

// waitServing waits until the sidecar serves HTTP, also when the run is over: before that it does not handle signals.
func (p *chaosRun) waitServing(process *sidecar.Sidecar) {
	if await.Poll(context.WithoutCancel(p.until), gracePeriod, func(ctx context.Context) (bool, error) {
		status, _, err := process.Get(ctx, "/healthz")
		return err == nil && status == http.StatusOK, nil
	}) != nil {
		p.t.Error("the sidecar does not serve HTTP")
	}
}

// checkResult removes all faults, waits until claims and volumes settle, and reports leaks and repeated deletions.
func (p *chaosRun) checkResult() {
	p.t.Helper()
	p.proxy.setFaults(nil)
	p.Driver.ClearRules()
	p.t.Logf("%d claims; sidecar stopped %d times (%s in all) and killed %d times; driver restarted %d times, API server %d times; %d API requests with faults; %d driver calls, %d timed out",
		p.claims.Load(), p.stops.Load(), time.Duration(p.stopTime.Load()).Round(time.Millisecond), p.kills.Load(), p.driverRestarts.Load(), p.apiRestarts.Load(), p.faults.Load(), len(p.Driver.Calls()), timedOutCalls(p.Driver.Calls()))
	if p.claims.Load() < 10 || p.stops.Load()+p.kills.Load() < 2 {
		p.t.Error("too few claims or restarts for a valid test")
	}
	p.start(p.t)
	p.waitSettled(p.t, "the faults")

	left, err := p.readState(p.t.Context())
	if err != nil {
		p.t.Fatal(err)
	}
	for _, claim := range left.claims {
		p.DeleteClaim(p.t, claim.Name)
	}
	p.Empty(p.t)
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, problem := range repeatedDeletes(p.Driver.Calls(), p.interruptions) {
		p.t.Error(problem)
	}
}

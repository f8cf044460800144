package chaos

import (
	"context"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// replicasVariable sets how long two replicas run side by side, as a time.Duration; default 10s.
const replicasVariable = "CHAOS_REPLICAS"

// Two replicas without leader election provision the same claims at the same time. Neither exits, no volume leaks, and no claim
// has two volumes. Halfway through, both are killed and replaced during a call that only a record remembers.
func TestTwoReplicasWithoutLeaderElection(t *testing.T) {
	t.Parallel()
	duration := setting(t, replicasVariable, 10*time.Second, time.ParseDuration)
	s := newEnvironment(t, cluster.Shared(t), memdriver.Config{}, "--kube-api-qps=-1", "--worker-threads=10")
	s.Driver.Add(memdriver.Slow("CreateVolume", 30*time.Millisecond), memdriver.Slow("DeleteVolume", 30*time.Millisecond))
	class := s.Class(t, fixture.Class("c"))
	replicas := []*sidecar.Sidecar{s.start(t), s.start(t)}
	loading, stopLoad := context.WithTimeout(t.Context(), duration)
	defer stopLoad()
	var load sync.WaitGroup
	load.Go(func() { s.createLoad(loading, 0, class) })
	begin, killed := time.Now(), false
	for loading.Err() == nil || !killed {
		volumes := map[string]string{} // name → ID
		for _, volume := range s.Driver.Volumes() {
			if other, twice := volumes[volume.Name]; twice {
				t.Errorf("%s has two volumes, %s and %s", volume.Name, other, volume.ID)
			}
			volumes[volume.Name] = volume.ID
		}
		time.Sleep(100 * time.Millisecond)
		if !killed && time.Since(begin) > duration/2 {
			s.replaceDuringCall(t, replicas, class)
			killed = true
		}
	}
	load.Wait()
	s.waitSettled(t, "two replicas")
	t.Logf("%d CreateVolume calls in %s", len(s.Driver.Calls("CreateVolume")), duration)
	for _, replica := range replicas {
		replica.Terminate()
	}
	for _, replica := range replicas {
		if code := replica.Exits(t, settleTimeout); code != 0 {
			t.Errorf("a replica ended with %d", code)
		}
	}
}

// replaceDuringCall kills and replaces one replica after the other, while the driver creates the volume of a claim that
// is gone. Either may have sent that call. The volume leaks unless a new process takes the operation over.
func (s *environment) replaceDuringCall(t *testing.T, replicas []*sidecar.Sidecar, class string) {
	t.Helper()
	const name, size = "cut-off", 2 << 20 // No other claim has this size.
	isCutOff := func(call memdriver.Call) bool { return call.Create().GetCapacityRange().GetRequiredBytes() == size }
	hold, release := memdriver.Block("CreateVolume")
	defer release()
	hold.When = isCutOff
	s.Driver.Add(hold)
	s.Claim(t, fixture.Claim(name).Class(class).Size(strconv.Itoa(size)))
	await.Until(t, "the call has begun", func() bool { return slices.ContainsFunc(s.Driver.Calls("CreateVolume"), isCutOff) })
	s.DeleteClaim(t, name)
	await.Eventually(t, "the claim is gone", func(ctx context.Context) (bool, error) {
		_, err := s.Client.CoreV1().PersistentVolumeClaims(s.Namespace).Get(ctx, name, metav1.GetOptions{})
		return err != nil, sidecar.IgnoreNotFound(err)
	})
	for i, replica := range replicas {
		if !replica.Running() {
			t.Error("a replica has exited")
		}
		replica.Kill()
		replicas[i] = s.start(t)
		replicas[i].MustBeReady(t)
	}
}

package e2e

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// etcd runs out of space in a burst. Reads still work, but the leader can't renew its lease, and exits.
// A volume without a record could leak then. TestAPIServerLostInABurstLeaksNothing shows that the others don't.
func TestFullEtcdInABurstLeavesNoVolumeUnrecorded(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "it waits for the loss of a leader lease")
	const claims, workers = 40, 10

	controlPlane := cluster.StartForTest(t, cluster.Options{EtcdProxy: true})
	s := &environment{t: t, World: sidecar.NewWorld(t, controlPlane, memdriver.Config{})}
	leader := sidecar.Start(t, s.inOnePod("--leader-election", "--shutdown-drain-timeout=1s", "--timeout=5m", fmt.Sprint("--worker-threads=", workers)))

	block, unblock := memdriver.Block("CreateVolume")
	s.Driver.Add(block)
	for i := range claims {
		s.Claim(t, fixture.Claim(fmt.Sprint("c", i)).Class(s.defaultClass()))
	}
	await.Until(t, "each worker has called the driver", func() bool { return len(s.Driver.Calls("CreateVolume")) >= workers })

	s.raiseSpaceAlarm()
	unblock()
	leader.Exits(t, 2*await.Patience)
	if got := len(s.Driver.Volumes()); got > workers {
		t.Errorf("the driver has %d volumes when the leader exits, and only %d have a record", got, workers)
	}
}

// raiseSpaceAlarm raises the alarm with which a full etcd refuses all writes.
func (s *environment) raiseSpaceAlarm() {
	s.t.Helper()
	etcd := strings.Replace(s.Cluster.EtcdProxy().URL(), "https:", "http:", 1)
	const body = `{"action": "ACTIVATE", "alarm": "NOSPACE", "memberID": "1"}`
	response := must[*http.Response](s.t)(http.Post(etcd+"/v3/maintenance/alarm", "application/json", strings.NewReader(body)))
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		s.t.Fatalf("etcd answers %s", response.Status)
	}
}

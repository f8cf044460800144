package chaos

import (
	"context"
	"net/http"
	"os"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// Environment variables that change a run.
const (
	durationVariable = "CHAOS_DURATION" // a time.Duration, of both tests together; default 60s
	seedVariable     = "CHAOS_SEED"     // default: a different one each time
)

// setting returns the parsed value of an environment variable, or fallback if it is not set.
func setting[T any](t *testing.T, name string, fallback T, parse func(string) (T, error)) T {
	t.Helper()
	text := os.Getenv(name)
	if text == "" {
		return fallback
	}
	value, err := parse(text)
	if err != nil {
		t.Fatalf("%s: %v", name, err)
	}
	return value
}

func TestMain(m *testing.M) {
	os.Exit(sidecar.Main(func() int { return cluster.Main(m, cluster.Options{}) }))
}

// termination says how a run restarts the sidecar.
type termination struct {
	args []string
	// killShare is the share of restarts with SIGKILL; the others use SIGTERM.
	killShare float64
}

// The tests do not run in parallel: each restarts its API server, and the timing matters.
func TestStopsLeakNothing(t *testing.T) { //nolint:paralleltest // restarts a control plane of its own, on all CPUs
	runChaos(t, termination{})
}

func TestKillsLeakNothing(t *testing.T) { //nolint:paralleltest // see above
	runChaos(t, termination{killShare: 0.7, args: []string{"--max-creates-per-source=1"}})
}

// chaosRun is one run with random faults.
type chaosRun struct {
	*environment
	t             *testing.T
	random        *randomSource
	termination   termination
	until         context.Context // ends with the run
	interruptions []time.Time     // when the sidecar or the driver was stopped; guarded by mu
	mu            sync.Mutex

	claims, stops, kills, driverRestarts, apiRestarts, faults, stopTime atomic.Int64
}

func runChaos(t *testing.T, how termination) {
	t.Helper()
	seed := setting(t, seedVariable, uint64(time.Now().UnixNano())%1_000_000, func(text string) (uint64, error) { //nolint:gosec // after 1970
		return strconv.ParseUint(text, 10, 64)
	})
	duration := setting(t, durationVariable, time.Minute, time.ParseDuration) / 2
	t.Logf("%s=%d %s=%s", seedVariable, seed, durationVariable, 2*duration)
	c := cluster.StartForTest(t, cluster.Options{})
	p := &chaosRun{
		environment: newEnvironment(t, c, memdriver.Config{Topology: segments()[0], Segments: segments()}, how.args...),
		t:           t, random: newRandomSource(seed), termination: how,
	}
	p.createNodes()
	immediate := p.Class(t, fixture.Class("immediate"))
	late := p.Class(t, fixture.Class("late").WaitForFirstConsumer())

	p.createSource(immediate)
	var cancel context.CancelFunc
	p.until, cancel = context.WithTimeout(t.Context(), duration) // Starts here, because the build of the sidecar may take longer.
	defer cancel()
	p.Driver.Add(driverRules(p.random)...)
	faults := apiFaults(p.random)
	p.proxy.setFaults(func(r *http.Request) fault {
		f := faults(r)
		if f.status != 0 || f.loseResponse || f.loseRequest {
			p.faults.Add(1)
		}
		return f
	})
	scheduling, stopScheduling := context.WithCancel(t.Context())
	var scheduler sync.WaitGroup
	scheduler.Go(func() { p.selectNodes(scheduling, late) })
	defer func() {
		stopScheduling()
		scheduler.Wait()
	}()
	var running sync.WaitGroup
	for user := range usersPerClass {
		running.Go(func() { p.createAndDeleteClaims(user, immediate) })
		running.Go(func() { p.createAndDeleteClaims(usersPerClass+user, late) })
	}
	running.Go(p.restartDriver)
	running.Go(func() { p.restartAPIServer(duration) })
	running.Go(p.restartSidecar)
	running.Wait()
	p.checkResult()
}

package main

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/uuid"
	"k8s.io/apimachinery/pkg/util/wait"

	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
)

// largeStage is the turn of one program in a large cluster.
type largeStage struct {
	stage
	relay *cluster.Relay

	claims []*corev1.PersistentVolumeClaim // those that were provisioned in this turn
	apiCPU time.Duration                   // of the API server when the phase began
	peak   int64                           // the most memory of any process of this turn

	// otherWatches are the watches from before the program started. neededWatches also has one for each
	// cache of the program, and is nil until the first phase has ended. Both are by resource.
	otherWatches, neededWatches map[string]int
}

func (s *largeStage) playPhases(ctx context.Context, phases []phase) (err error) {
	ctx, cancel := context.WithTimeoutCause(ctx, caseLimit, fmt.Errorf("not done after %s", caseLimit))
	defer cancel()
	defer s.stopProgram()
	if err := errors.Join(s.settle(ctx), s.collectGarbage(ctx)); err != nil {
		return err
	}
	if s.otherWatches, err = s.countWatches(ctx); err != nil {
		return err
	}

	for _, p := range phases {
		if err := s.playPhase(ctx, p); err != nil {
			return fmt.Errorf("%s: %w", p.name, err)
		}
	}
	s.note(peakMemory, mebibytes(s.peak))
	return nil
}

// collectGarbage makes the API server collect what earlier turns have left. That takes seconds in a
// large cluster, and could otherwise slow down the start of the same program in every round.
func (s *largeStage) collectGarbage(ctx context.Context) error {
	request := s.cluster.Client().CoreV1().RESTClient().Get().AbsPath("/debug/pprof/heap").Param("gc", "1")
	if _, err := request.DoRaw(ctx); err != nil {
		return fmt.Errorf("collect the garbage of the API server: %w", err)
	}
	return nil
}

// playPhase notes what a phase has cost by the time that all is calm again.
func (s *largeStage) playPhase(ctx context.Context, p phase) (err error) {
	if s.apiCPU, err = s.cpuOfAPIServer(); err != nil {
		return err
	}
	waited, err := p.run(s, ctx)
	if err != nil {
		return err
	}
	if err := errors.Join(s.awaitWatches(ctx), s.settle(ctx)); err != nil {
		return err
	}

	apiCPU, apiErr := s.cpuOfAPIServer()
	cpu, cpuErr := s.program.cpu()
	peak, memoryErr := s.program.memory("VmHWM")
	s.peak = max(s.peak, peak)
	s.note(p.name+": wait, s", waited.Seconds())
	s.note(p.name+": CPU of the API server, s", (apiCPU - s.apiCPU).Seconds())
	s.note(p.name+": CPU so far, s", cpu.Seconds())
	s.note(p.name+": peak memory so far, MiB", mebibytes(peak))
	return errors.Join(apiErr, cpuErr, memoryErr)
}

func (s *largeStage) cpuOfAPIServer() (time.Duration, error) {
	return cpuOf([]int{s.cluster.APIServer().PID()})
}

// startWithLongLease starts the program so that it outlives a restart of the API server.
func (s *largeStage) startWithLongLease(ctx context.Context) error {
	// The program before may have left its leader Lease, or operations that this one would take over.
	err := s.cluster.Client().CoordinationV1().Leases(namespace).DeleteCollection(ctx, metav1.DeleteOptions{}, metav1.ListOptions{})
	if err != nil {
		return err
	}
	return s.startUnready(fmt.Sprint("--leader-election=", !s.fleet), "--leader-election-lease-duration=5m", "--leader-election-renew-deadline=4m")
}

func (s *largeStage) firstStart(ctx context.Context) (time.Duration, error) {
	if err := s.startWithLongLease(ctx); err != nil {
		return 0, err
	}
	return s.nextVolume(ctx)
}

// refuseConnections is what a client sees when one of several API servers dies.
func (s *largeStage) refuseConnections(ctx context.Context) (time.Duration, error) {
	s.relay.Close()
	if err := errors.Join(sleep(ctx, 2*time.Second), s.relay.Open()); err != nil {
		return 0, err
	}
	return s.nextVolume(ctx)
}

// restartAPIServer refuses connections until the new server is ready, as a load balancer would.
func (s *largeStage) restartAPIServer(ctx context.Context) (_ time.Duration, err error) {
	s.relay.Close()
	s.cluster.StopAPIServer()
	if err := s.cluster.StartAPIServer(ctx); err != nil {
		return 0, err
	}
	if err := errors.Join(s.loadSnapshots(ctx), s.relay.Open()); err != nil {
		return 0, err
	}
	if s.apiCPU, err = s.cpuOfAPIServer(); err != nil {
		return 0, err
	}
	return s.nextVolume(ctx)
}

// loadSnapshots makes a new API server fill its cache of snapshots. It does that at their first use,
// which would otherwise add seconds to whichever phase lists them first.
func (s *largeStage) loadSnapshots(ctx context.Context) error {
	// Only that cache can answer a list with a version and without a limit. The selector keeps the response small.
	request := s.cluster.Client().CoreV1().RESTClient().Get().AbsPath("/apis/snapshot.storage.k8s.io/v1/volumesnapshots").
		Param("resourceVersion", "0").
		Param("labelSelector", "no-such-label")
	return wait.PollUntilContextCancel(ctx, 100*time.Millisecond, true, func(ctx context.Context) (bool, error) {
		switch err := request.Do(ctx).Error(); {
		case apierrors.IsTooManyRequests(err): // The cache is still being filled.
			return false, nil
		case err != nil && !apierrors.IsNotFound(err): // Some scenarios have no snapshots.
			return false, fmt.Errorf("list the snapshots: %w", err)
		}
		return true, nil
	})
}

// startWithDeletions releases the volumes of this turn while the program is down. A new process has
// to delete them before it can know that its caches are current.
func (s *largeStage) startWithDeletions(ctx context.Context) (time.Duration, error) {
	s.stopProgram()
	if err := parallel(len(s.claims), func(i int) error { return s.release(ctx, s.claims[i]) }); err != nil {
		return 0, err
	}
	if err := s.startWithLongLease(ctx); err != nil {
		return 0, err
	}
	began := time.Now()
	err := s.awaitPV(ctx, s.claims[0], s.program[0], isGone)
	return time.Since(began), err
}

func (s *largeStage) nextVolume(ctx context.Context) (time.Duration, error) {
	began := time.Now()
	created, err := s.provision(ctx, "next-"+string(uuid.NewUUID()), s.program[0])
	s.claims = append(s.claims, created)
	return time.Since(began), err
}

// awaitWatches waits until the program watches the same resources as after its start. Each cache has
// its own backoff, so one may list long after the next volume was provisioned.
func (s *largeStage) awaitWatches(ctx context.Context) error {
	if s.neededWatches == nil {
		watches, err := s.countWatches(ctx)
		for resource, n := range watches { // The additional watches of a new leader don't come back.
			watches[resource] = min(n, s.otherWatches[resource]+1)
		}
		s.neededWatches = watches
		return err
	}

	return wait.PollUntilContextCancel(ctx, time.Second, true, func(ctx context.Context) (bool, error) {
		watches, err := s.countWatches(ctx)
		for resource, needed := range s.neededWatches {
			if watches[resource] < needed {
				return false, err
			}
		}
		return true, err
	})
}

var volumeWatches = regexp.MustCompile(
	`apiserver_longrunning_requests{.*resource="(persistentvolumes|persistentvolumeclaims|volumeattachments)".*} (\d+)`)

// countWatches asks the API server how many watches it serves for the resources that grow with the volumes.
func (s *largeStage) countWatches(ctx context.Context) (map[string]int, error) {
	watches := map[string]int{}
	metrics, err := s.cluster.Client().CoreV1().RESTClient().Get().AbsPath("/metrics").DoRaw(ctx)
	for _, match := range volumeWatches.FindAllSubmatch(metrics, -1) {
		n, _ := strconv.Atoi(string(match[2])) // The pattern admits only digits.
		watches[string(match[1])] += n
	}
	return watches, err
}

// settle waits for a second in which the program and the control plane are nearly idle. It gives up
// after half a minute, because the retries of failing claims never end.
func (s *largeStage) settle(ctx context.Context) error {
	const nearlyIdle, seconds = 100 * time.Millisecond, 30
	var last time.Duration
	for range seconds {
		own, ownErr := s.program.cpu()
		plane, planeErr := cpuOf(s.cluster.PIDs())
		if err := errors.Join(ownErr, planeErr); err != nil || own+plane-last < nearlyIdle {
			return err
		}
		last = own + plane
		if err := sleep(ctx, time.Second); err != nil {
			return err
		}
	}
	return nil
}

package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/wait"

	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// This file plays an outage of the storage system beside many claims.

const (
	failingClass = "failing"
	// outageNodes is the number of nodes. Each is a segment, so each request names all of them.
	outageNodes = 40
	// newcomers is the number of claims that are cured. With fewer, the jitter of their backoff decides the median.
	newcomers = 50
	// cureAfter is how long the claims that arrive during the outage keep failing.
	cureAfter = 10 * time.Second
)

// noBinder leaves out kube-controller-manager, so that nearly all writes are the program's.
var noBinder = cluster.Options{NoControllerManager: true}

// playOutage lets the calls of one class fail with the code. Newcomers arrive after half of the
// outage, and the writes are counted in its last quarter.
func playOutage(code codes.Code, parameters map[string]string) func(context.Context, *stage, int) error {
	return func(ctx context.Context, s *stage, size int) error {
		ctx, cancel := context.WithCancelCause(ctx)
		defer cancel(nil)
		calls := logCalls(ctx, s.driver)
		crowd := &tenant{namespace: namespace, class: failingClass, claims: size}
		if err := s.beginOutage(ctx, code, parameters, crowd); err != nil {
			return err
		}
		go s.program[0].cancelOnExit(cancel) // A memory limit may kill it.

		began, err := s.readMeters(ctx, calls)
		if err != nil {
			return err
		}
		if err := sleep(ctx, s.outage/2); err != nil {
			return err
		}
		if err := s.serveNewcomers(ctx, calls); err != nil {
			return err
		}
		if err := sleep(ctx, time.Until(began.at.Add(s.outage*3/4))); err != nil {
			return err
		}
		ended, err := s.measureWrites(ctx, calls)
		if err != nil {
			return err
		}
		s.note("outage: length, s", ended.at.Sub(began.at).Seconds())
		s.note("outage: writes", writesIn(ended.traffic))
		s.note("outage: into etcd, MiB", mebibytes(ended.etcdBytes-began.etcdBytes))
		s.note("outage: calls per claim", float64(ended.calls-began.calls)/float64(size))
		s.note("outage: CPU per call, ms", ended.cpuPerCall(began))

		return errors.Join(s.repair(ctx, calls, crowd, ended), s.noteFirstWarnings(ctx, crowd, began.at))
	}
}

// beginOutage starts the program beside a crowd whose calls fail. The claims exist before, so that
// their creation doesn't count as writes.
func (s *stage) beginOutage(ctx context.Context, code codes.Code, parameters map[string]string, crowd *tenant) error {
	class := fixture.Class(failingClass).Provisioner(driverName).Parameters(parameters).Obj()
	if _, err := s.cluster.Client().StorageV1().StorageClasses().Create(ctx, class, metav1.CreateOptions{}); err != nil {
		return fmt.Errorf("create the class: %w", err)
	}
	if err := errors.Join(s.growNodes(ctx, outageNodes), s.submit(ctx, crowd)); err != nil {
		return err
	}

	fail := memdriver.Fail(createVolume, code, 0)
	fail.When = func(c memdriver.Call) bool { return c.Create().GetParameters()["backend"] != secondClass }
	s.driver.Add(fail)
	_, directories := parameters["subDir"]
	s.driver.Change(func(c *memdriver.Config) {
		c.Topology = map[string]string{topologyKey: s.segment(0)}
		if directories {
			c.Habits = memdriver.Habits{DirectoryParameter: "subDir", DirectoryAttributes: true}
		}
	})
	return s.start(ctx, fmt.Sprint("--extra-create-metadata=", directories))
}

// serveNewcomers measures claims that come during the outage. Some have a healthy class. Others fail
// like the crowd, but are cured soon, as when the quota of one namespace is raised.
func (s *stage) serveNewcomers(ctx context.Context, calls *callLog) error {
	failing, healthy := &tenant{namespace: "newcomer", class: failingClass, claims: newcomers}, bystander(secondClass)
	if err := errors.Join(s.submit(ctx, failing), s.submit(ctx, healthy)); err != nil {
		return err
	}
	var retries []time.Duration
	if err := wait.PollUntilContextCancel(ctx, quietTick, true, func(context.Context) (bool, error) {
		retries = calls.firstRetries(failing.pvNames)
		return len(retries) == failing.claims && time.Since(failing.sent[0]) >= cureAfter, nil
	}); err != nil {
		return fmt.Errorf("wait for the first retries: %w", context.Cause(ctx))
	}

	for _, name := range failing.pvNames {
		s.driver.Add(memdriver.Rule{Method: createVolume, Key: name}) // The newest rule applies.
	}
	failing.countFrom(time.Now())
	cured, curedErr := s.waitsOf(ctx, failing)
	served, servedErr := s.waitsOf(ctx, healthy)
	if err := errors.Join(curedErr, servedErr); err != nil {
		return err
	}

	s.note("healthy class: median wait, s", quantile(served, 0.5).Seconds())
	s.note("healthy class: longest wait, s", slices.Max(served).Seconds())
	s.note("new failing claims: median time to the first retry, s", quantile(retries, 0.5).Seconds())
	s.note("cured claims: median wait, s", quantile(cured, 0.5).Seconds())
	s.note("cured claims: longest wait, s", slices.Max(cured).Seconds())
	return nil
}

// measureWrites notes the rates of writes during a quarter of the outage, and returns the last reading.
func (s *stage) measureWrites(ctx context.Context, calls *callLog) (meters, error) {
	from, err := s.readMeters(ctx, calls)
	if err != nil {
		return meters{}, err
	}
	if err := sleep(ctx, s.outage/4); err != nil {
		return meters{}, err
	}
	to, err := s.readMeters(ctx, calls)
	if err != nil {
		return meters{}, err
	}

	seconds, traffic := to.at.Sub(from.at).Seconds(), since(from.traffic, to.traffic)
	byResource := map[string]float64{}
	for op, a := range traffic {
		if op.isWrite() {
			byResource[op.Resource] += float64(a.Requests)
		}
	}
	s.note("last quarter: writes a second", writesIn(traffic)/seconds)
	s.note("last quarter: Lease writes a second", byResource["leases"]/seconds)
	s.note("last quarter: event writes a second", byResource["events"]/seconds)
	// Unless this is zero, the first events were still being written, and the rates will fall.
	s.note("last quarter: new events a second", float64(traffic[operation{"create", "events"}].Requests)/seconds)
	s.note("last quarter: into etcd, KiB a second", float64(to.etcdBytes-from.etcdBytes)/1024/seconds)
	return to, nil
}

func writesIn(traffic map[operation]amount) (writes float64) {
	for op, a := range traffic {
		if op.isWrite() {
			writes += float64(a.Requests)
		}
	}
	return writes
}

// repair ends the outage, and measures until the last claim of the crowd has its volume.
func (s *stage) repair(ctx context.Context, calls *callLog, crowd *tenant, before meters) error {
	crowd.countFrom(time.Now())
	s.driver.ClearRules()
	waits, err := s.waitsOf(ctx, crowd)
	if err != nil {
		return err
	}

	after, err := s.readMeters(ctx, calls)
	s.note("repair: first volume after, s", slices.Min(waits).Seconds())
	s.note("repair: last volume after, s", slices.Max(waits).Seconds())
	s.note("repair: into etcd, MiB", mebibytes(after.etcdBytes-before.etcdBytes))
	s.note("repair: CPU per call, ms", after.cpuPerCall(before))
	return err
}

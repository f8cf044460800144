package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/wait"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// secondClass is another class of the driver. Only its requests have parameters.
const secondClass = "second"

// stage is the turn of one program in a scenario or a sweep.
type stage struct {
	*world
	driver  *memdriver.Driver
	watcher *watcher
	launch  func(args ...string) (*instance, error)
	outage  time.Duration // of the storage system

	program subject // empty before start
	figures []figure
}

// play runs the scenario with the program on a new control plane, and returns its figures.
func (b *bench) play(ctx context.Context, binary string, sc scenario) ([]figure, error) {
	w, err := b.startWorld(ctx, sc.plane)
	if err != nil {
		return nil, err
	}
	defer w.stop()
	ctx, cancel := context.WithTimeoutCause(ctx, caseLimit+b.outage, fmt.Errorf("not done after %s", caseLimit+b.outage))
	defer cancel()

	watcher, err := watchVolumes(ctx, w.cluster.Client())
	if err != nil {
		return nil, err
	}
	driver, err := memdriver.New(memdriver.Config{
		Name:         driverName,
		Socket:       filepath.Join(w.cluster.Dir(), "csi.sock"),
		Capabilities: []memdriver.Capability{memdriver.CreateDelete, memdriver.Publish},
	})
	if err != nil {
		return nil, err
	}
	if err := driver.Start(); err != nil { //nolint:contextcheck // each call has the context of its stream
		return nil, err
	}
	defer driver.Stop()

	s := &stage{world: w, driver: driver, watcher: watcher, outage: b.outage, launch: func(args ...string) (*instance, error) {
		return b.startInstance(binary, w, driver.Socket(), nodeName(0), args...)
	}}
	defer s.stopProgram()
	if err := sc.play(ctx, s, sc.size); err != nil {
		return nil, err
	}
	err = s.noteCost()
	return s.figures, err
}

func (s *stage) note(name string, value float64) { s.figures = append(s.figures, figure{name, value}) }

// noteMemory notes a line of the program's status in /proc.
func (s *stage) noteMemory(name, line string) error {
	bytes, err := s.program.memory(line)
	s.note(name, mebibytes(bytes))
	return err
}

// noteCost notes what the program has used since its start.
func (s *stage) noteCost() error {
	cpu, cpuErr := s.program.cpu()
	var received int64
	for _, a := range s.proxy.snapshot() {
		received += a.Received
	}
	s.note("CPU, s", cpu.Seconds())
	s.note("received, MB", float64(received)/1e6)
	return errors.Join(cpuErr, s.noteMemory(peakMemory, "VmHWM"))
}

// start starts the program with leader election and its default rate limits.
func (s *stage) start(ctx context.Context, args ...string) error {
	if err := s.startUnready(args...); err != nil {
		return err
	}
	return s.program[0].ready(ctx)
}

// startUnready is start, but does not wait until the program is ready.
func (s *stage) startUnready(args ...string) error {
	i, err := s.launch(append([]string{"--leader-election", "--leader-election-namespace=" + namespace}, args...)...)
	if err != nil {
		return err
	}
	s.program = subject{i}
	return nil
}

func (s *stage) stopProgram() {
	for _, i := range s.program {
		i.process.Stop(time.Second)
	}
}

// warmUp starts the program, and returns when a first volume shows that it leads.
func (s *stage) warmUp(ctx context.Context, args ...string) error {
	if err := s.start(ctx, args...); err != nil {
		return err
	}
	first := &tenant{namespace: "first", class: className, claims: 1}
	if err := s.submit(ctx, first); err != nil {
		return err
	}
	_, err := s.waitsOf(ctx, first)
	s.driver.ForgetCalls()
	return err
}

// confront starts the program, lets the driver follow the rule, and submits the claims of the crowd.
func (s *stage) confront(ctx context.Context, rule memdriver.Rule, crowd *tenant) error {
	if err := s.warmUp(ctx); err != nil {
		return err
	}
	s.driver.Add(rule)
	return s.submit(ctx, crowd)
}

// tenant is the claims of one namespace.
type tenant struct {
	namespace, class string
	claims           int
	interval         time.Duration // between two claims

	sent    []time.Time // set by submit
	pvNames []string    // set by submit
}

// countFrom lets the waits of all claims begin at that time.
func (t *tenant) countFrom(began time.Time) { t.sent = slices.Repeat([]time.Time{began}, t.claims) }

func (t *tenant) claimName(i int) string { return t.namespace + "-" + strconv.Itoa(i) }

// submit creates the namespace and the claims.
func (s *stage) submit(ctx context.Context, t *tenant) error {
	client := s.cluster.Client().CoreV1()
	ns := &corev1.Namespace{Name: t.namespace}
	if _, err := client.Namespaces().Create(ctx, ns, metav1.CreateOptions{}); err != nil && !apierrors.IsAlreadyExists(err) {
		return err
	}
	t.sent, t.pvNames = make([]time.Time, t.claims), make([]string, t.claims)
	began := time.Now()
	return parallel(t.claims, func(i int) error {
		if err := sleep(ctx, time.Until(began.Add(time.Duration(i)*t.interval))); err != nil {
			return err
		}
		c := claim(t.claimName(i), t.class)
		c.Namespace = t.namespace
		c.Annotations[wellknown.AnnStorageProvisioner] = driverName // or the wait for kube-controller-manager counts too
		t.sent[i] = time.Now()
		created, err := client.PersistentVolumeClaims(t.namespace).Create(ctx, c, metav1.CreateOptions{})
		if err == nil {
			t.pvNames[i] = pvNameOf(created)
		}
		return err
	})
}

// waitsOf waits for the PersistentVolumes of submitted claims, and returns how long each took.
func (s *stage) waitsOf(ctx context.Context, t *tenant) ([]time.Duration, error) {
	waits := make([]time.Duration, t.claims)
	for i := range waits {
		err := s.watcher.wait(ctx, func(v volumes) bool {
			saved, ok := v.saved[t.claimName(i)]
			waits[i] = saved.Sub(t.sent[i])
			return ok
		})
		if err != nil {
			return nil, fmt.Errorf("wait for the PersistentVolume of %s: %w", t.claimName(i), err)
		}
	}
	return waits, nil
}

// measure submits the claims and notes their waits.
func (s *stage) measure(ctx context.Context, t *tenant) error {
	if err := s.submit(ctx, t); err != nil {
		return err
	}
	waits, err := s.waitsOf(ctx, t)
	if err != nil {
		return err
	}
	s.note("median wait, s", quantile(waits, 0.5).Seconds())
	s.note("longest wait, s", slices.Max(waits).Seconds())
	return nil
}

func (s *stage) createAvailable(ctx context.Context, i int) error {
	return s.createPV(ctx, fixture.PV("available-"+strconv.Itoa(i)))
}

// createReleased creates a PersistentVolume whose claim does not exist.
func (s *stage) createReleased(ctx context.Context, i int) error {
	gone := claim(claimName(i), className)
	gone.Namespace, gone.UID = namespace, types.UID(gone.Name)
	return s.createPV(ctx, fixture.PV("pvc-"+gone.Name).BoundTo(gone))
}

func (s *stage) createPV(ctx context.Context, b *fixture.PVBuilder) error {
	_, err := s.cluster.Client().CoreV1().PersistentVolumes().Create(ctx, ownPV(b), metav1.CreateOptions{})
	return err
}

func ownPV(b *fixture.PVBuilder) *corev1.PersistentVolume {
	return b.Class(className).Driver(driverName).ProvisionedBy(driverName).Finalizer(wellknown.FinalizerPV).Obj()
}

// heartbeat changes an unrelated object until ctx ends. In a silent cluster, caches would catch up unusually soon.
func (s *stage) heartbeat(ctx context.Context) {
	namespaces := s.cluster.Client().CoreV1().Namespaces()
	wait.UntilWithContext(ctx, func(ctx context.Context) {
		patch := fmt.Appendf(nil, `{"metadata":{"annotations":{"example.com/heartbeat":%q}}}`, time.Now())
		_, _ = namespaces.Patch(ctx, namespace, types.MergePatchType, patch, metav1.PatchOptions{}) // the next one will do
	}, 100*time.Millisecond)
}

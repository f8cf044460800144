package parity

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/rest"

	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

const (
	// patience limits each wait. Only a play that fails uses it up. It exceeds the minute that our sidecar can take to
	// notice a new permission.
	patience = 90 * time.Second
	// recordingTime is how long the original may go on after the last step when its outcome is not known beforehand.
	recordingTime = 10 * time.Second
	defaultQuiet  = 2 * time.Second
)

// play is one run of a scenario, with a namespace, a driver and a sidecar of its own.
type play struct {
	scenario
	t          *testing.T
	subject    subject
	cluster    *cluster.Cluster
	client     dynamic.Interface
	namespace  string
	logFile    string
	kubeconfig string
	created    []unstructured.Unstructured

	driver        *memdriver.Driver
	removeAnswers func()
	sidecar       *sidecar.Sidecar
	started       time.Time // of the latest sidecar
	endpoint      string    // where the latest sidecar serves metrics, if the scenario compares them
}

// play plays a scenario and returns its outcome, as soon as that is the wanted one and has lasted, or else when the
// time is up. want is empty for a recording. The error names a step that has waited in vain.
func (s subject) play(t *testing.T, name, want string) (string, error) {
	p := newPlay(t, s, name)
	defer lockDriver(p.Driver.Name)()
	defer p.removeObjects()
	if p.Forbidden != nil {
		p.useServiceAccount()
	}
	p.create(p.Objects)
	p.start()
	defer func() { p.sidecar.Kill() }()
	for i, step := range p.Steps {
		if step.Wait == nil {
			p.do(step)
		} else if !p.await(func() bool { return p.holds(*step.Wait) }) {
			return p.observe(), fmt.Errorf("step %d waited in vain for %s", i+1, toJSON(t, step.Wait))
		}
	}
	quiet := cmp.Or(p.Quiet.Duration, defaultQuiet)
	if want == "" {
		p.pause(recordingTime + quiet)
		return p.observe(), nil
	}
	var got string
	isExpected := func() bool {
		got = p.observe()
		return got == want
	}
	if p.await(isExpected) {
		// Calls and events add up, so a second look finds those that have come meanwhile. It waits too, because it
		// may fall into the middle of a retry.
		p.pause(quiet)
		p.await(isExpected)
	}
	return got, nil
}

// driverLocks has a *sync.Mutex for each driver name.
var driverLocks sync.Map

// lockDriver waits until no other scenario uses the driver name. The drivers that replace in-tree plugins have fixed
// names, so their sidecars would otherwise provision each other's claims.
func lockDriver(name string) (unlock func()) {
	entry, _ := driverLocks.LoadOrStore(name, new(sync.Mutex))
	lock := entry.(*sync.Mutex)
	lock.Lock()
	return lock.Unlock
}

func logFileOf(t *testing.T, name string) string {
	return cluster.Shared(t).LogFile(strings.ReplaceAll(name, "/", "-"))
}

func newPlay(t *testing.T, s subject, name string) *play {
	c := cluster.Shared(t)
	namespace := cluster.Create(t, c.Client().CoreV1().Namespaces().Create,
		&corev1.Namespace{GenerateName: "parity-"}).Name
	c.CleanUpPVs(t, namespace)
	config := c.Config()
	config.WarningHandler = rest.NoWarnings{}
	client, err := dynamic.NewForConfig(config)
	must(t, err)
	p := &play{
		scenario: readScenario(t, name, namespace), t: t, subject: s, cluster: c, client: client,
		namespace: namespace, logFile: logFileOf(t, name), kubeconfig: c.Kubeconfig(), removeAnswers: func() {},
	}
	p.driver = p.Driver.serve(t)
	p.answer(p.Driver.Answers)
	return p
}

// start starts the sidecar with arguments that both programs support, and that give them the same pace.
func (p *play) start() {
	args := []string{"--v=5", "--retry-interval-start=200ms", "--kube-api-qps=100", "--kube-api-burst=200"}
	if len(p.Metrics) > 0 {
		// Port 0 won't do, because only our sidecar logs which port it got.
		port, err := cluster.FreePort()
		must(p.t, err)
		p.endpoint = fmt.Sprintf("127.0.0.1:%d", port)
		args = append(args, "--http-endpoint="+p.endpoint)
	}
	// The original changes cached objects in place, so the detector would end it.
	env := []string{"NAMESPACE=" + p.namespace, "KUBE_CACHE_MUTATION_DETECTOR=false"}
	if p.Driver.Name != driverOf(p.namespace) {
		// Otherwise the sidecar would find the Leases of an earlier scenario with the same driver, and resume its work.
		env = append(env, "POD_NAMESPACE="+p.namespace)
	}
	p.started = time.Now()
	p.sidecar = sidecar.Start(p.t, sidecar.Options{
		Binary: p.subject.binary, Socket: p.driver.Socket(), Kubeconfig: p.kubeconfig, NoHTTP: true, LogFile: p.logFile,
		Args: append(args, p.Args...),
		Env:  append(env, p.Env...),
	})
}

func (p *play) do(s step) {
	switch {
	case s.Create != nil:
		p.create(s.Create)
	case s.Patch != nil:
		p.patch(s.Patch)
		p.patchStatus(s.Patch)
	case s.Delete != "":
		p.delete(s.Delete)
	case s.Pause != nil:
		p.pause(s.Pause.Duration)
	case s.Answers != nil:
		p.answer(*s.Answers)
	case s.Forbidden != nil:
		p.forbid(*s.Forbidden)
		p.pause(time.Second) // The outcomes were recorded with this pause.
	case s.Sidecar == "stop":
		p.sidecar.Terminate()
		p.sidecar.Exits(p.t, patience)
	case s.Sidecar == "kill":
		p.sidecar.Kill()
	case s.Sidecar == "start":
		p.start()
	default:
		p.t.Fatalf("unknown step %+v", s)
	}
}

// answer adds the new answers before it removes the old ones, so that no call falls between them.
func (p *play) answer(answers []answer) {
	var rules []memdriver.Rule
	for _, a := range answers {
		rules = append(rules, a.rule(p.t))
	}
	remove := p.driver.Add(rules...)
	p.removeAnswers()
	p.removeAnswers = remove
}

// pause counts from when the sidecar has met the driver or exited, because a slow start must not pass for doing nothing.
func (p *play) pause(d time.Duration) {
	metDriver := func() bool {
		return slices.ContainsFunc(p.driver.Calls("ControllerGetCapabilities"), func(c memdriver.Call) bool { return c.Begin.After(p.started) })
	}
	if !p.await(func() bool { return metDriver() || !p.sidecar.Running() }) {
		p.t.Fatalf("the sidecar has not asked for the driver's capabilities; see %s", p.logFile)
	}
	time.Sleep(d)
}

// await reports whether done comes true in time.
func (p *play) await(done func() bool) bool {
	return await.Poll(p.t.Context(), patience, func(context.Context) (bool, error) { return done(), nil }) == nil
}

func (p *play) holds(c condition) bool {
	switch {
	case c.Gone != "":
		return p.get(c.Gone) == nil
	case c.Kind != "":
		return len(p.list(c.Kind)) == c.Count
	case c.Calls != "":
		return len(p.answered(c.Calls)) >= c.Count
	case c.Event != "":
		return slices.ContainsFunc(p.events(p.list("PersistentVolume")), func(event string) bool {
			return strings.HasPrefix(event, p.withUIDs(c.Object)+" ") && strings.Contains(event, " "+c.Event+" ")
		})
	case c.Finalizer != "":
		object := p.get(c.Object)
		return object != nil && slices.Contains(object.GetFinalizers(), c.Finalizer)
	case c.Phase != "":
		object := p.get(c.Object)
		return object != nil && field(object, "status.phase") == c.Phase
	}
	p.t.Fatalf("incomplete condition %s", toJSON(p.t, c))
	return false
}

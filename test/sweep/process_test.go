package sweep

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"github.com/go-logr/logr/funcr"
	"github.com/spf13/pflag"
	"google.golang.org/grpc"
	"google.golang.org/grpc/test/bufconn"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/app"
	lifecycle "github.com/csi-sidecars/external-provisioner/pkg/process"
)

// process is one run of the sidecar or of undelete.
type process struct {
	w      *world
	pod    string
	number int
	// started is also when it first lists, because requests take no time.
	started time.Time
	// silent is set if its requests are no points.
	silent bool
	dead   bool
	// isReplaced is set if another pod takes over, so that this one isn't restarted.
	isReplaced bool
	cancel     context.CancelCauseFunc
	// parts are the controllers of a sidecar, and all that they use.
	parts []any

	// stalls has the watches that a fault has stopped, by resource.
	stalls map[string]*stall
	// cachedVersion, if set, is the version of the lists that may come from a cache.
	cachedVersion int

	// reads has the last get of each resource.
	reads map[string]reading
	// firstPoll is when it first called GetCapacity.
	firstPoll time.Time
	// refusals has the times at which the driver has refused a misspelled class.
	refusals []time.Time
	// answered has the version of the API server when CreateVolume last returned for each name.
	answered map[string]int
}

// Identity has the form of a real one, from which the plugin recognizes the sidecar.
func (p *process) Identity() string { return fmt.Sprintf("%s_%08x%08[2]x", p.pod, p.number) }

func (p *process) Pod() string { return p.pod }

func (p *process) Replaces(identity string) bool {
	return strings.HasPrefix(identity, p.pod+"_") && identity != p.Identity()
}

func (w *world) newProcess(pod string, socket *bufconn.Listener) (context.Context, *process) {
	ctx, cancel := context.WithCancelCause(w.ctx)
	p := &process{
		w:        w,
		pod:      pod,
		number:   len(w.processes),
		started:  time.Now(),
		cancel:   cancel,
		stalls:   map[string]*stall{},
		reads:    map[string]reading{},
		answered: map[string]int{},
	}
	w.processes = append(w.processes, p)

	var logging funcr.Options
	if w.trace != nil {
		logging.Verbosity = 4
	}
	ctx = klog.NewContext(ctx, funcr.New(p.log, logging))
	return lifecycle.WithSimulation(ctx, &lifecycle.Simulation{API: p, DialDriver: socket.DialContext, Holder: p, Wired: p.keepParts}), p
}

func (p *process) keepParts(parts ...any) {
	p.w.mu.Lock()
	defer p.w.mu.Unlock()
	p.parts = parts
}

// log collects the reports. What the goroutines of a killed process still log doesn't count.
func (p *process) log(_, line string) {
	p.w.mu.Lock()
	defer p.w.mu.Unlock()
	if p.dead {
		return
	}
	p.w.logf("%s logs: %s", p.pod, line)
	if strings.Contains(line, "Look for a volume in the storage system") {
		p.w.reports += line
	}
}

// startSidecar runs a sidecar and its driver. As in a pod, it is restarted when it exits.
func (w *world) startSidecar(pod string) *process {
	socket := bufconn.Listen(4096)
	ctx, p := w.newProcess(pod, socket)
	server := grpc.NewServer(grpc.ReadBufferSize(0), grpc.WriteBufferSize(0))
	csi.RegisterIdentityServer(server, driver{process: p})
	csi.RegisterControllerServer(server, driver{process: p})
	csi.RegisterNodeServer(server, driver{process: p})

	w.running.Go(func() { _ = server.Serve(socket) })
	w.running.Go(func() {
		defer server.Stop()
		err := app.Run(ctx, w.sidecarOptions(pod))

		w.mu.Lock()
		defer w.mu.Unlock()
		if !p.dead {
			w.logf("%s exits: %v", pod, err)
			p.restart()
		}
	})
	return p
}

func (w *world) sidecarOptions(pod string) *app.Options {
	environment := map[string]string{"POD_NAME": pod, "NODE_NAME": pod, "POD_NAMESPACE": namespace, "NAMESPACE": namespace}
	o := app.NewOptions(app.ReadEnvironment(func(name string) string { return environment[name] }, os.DevNull))

	// Rare renewals keep simulated time cheap.
	args := "--leader-election --leader-election-lease-duration=45s --leader-election-renew-deadline=35s --leader-election-retry-period=15s"
	if w.story.onNodes {
		args = "--node-deployment --node-deployment-base-delay=1s"
	}
	if w.story.family.publishesCapacity {
		args += fmt.Sprintf(" --enable-capacity --capacity-poll-interval=%s --topology-optional=%t", pollInterval, w.story.topologyOptional)
	}
	args += " " + w.story.flags
	flags := pflag.NewFlagSet(pod, pflag.PanicOnError)
	o.AddFlags(flags)
	_ = flags.Parse(strings.Fields(args + " --extra-create-metadata --worker-threads=4 --leader-election-namespace=" + namespace))
	return o
}

// kill ends the process at once. Its goroutines linger, but nothing that they send arrives.
func (p *process) kill() {
	p.dead = true
	p.cancel(errDead)
}

func (p *process) terminate() { p.cancel(lifecycle.ErrSignal) }

func (p *process) restart() { p.restartAnd(func(*process) {}) }

// restartAnd kills the process, and prepares its successor. Nobody restarts a command.
func (p *process) restartAnd(prepare func(*process)) {
	if !p.dead && p.pod != pluginPod && !p.isReplaced {
		p.w.after(time.Second, func() { prepare(p.w.startSidecar(p.pod)) })
	}
	p.kill()
}

// sidecar returns the oldest living sidecar or, if there is none, a dead one.
func (w *world) sidecar() *process {
	index := slices.IndexFunc(w.processes, func(p *process) bool { return !p.dead && p.pod != pluginPod })
	return w.processes[max(index, 0)]
}

package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
)

// subject is the running program that is measured: one instance, or one for each node in node deployment.
type subject []*instance

// instance is a process of the program.
type instance struct {
	process *cluster.Process
	address string // of its HTTP server
}

const (
	// quietFor is how long the program must use no CPU and send no requests to be considered idle.
	quietFor  = time.Second
	quietTick = 100 * time.Millisecond
	// ticksPerSecond is the unit of CPU time in /proc on Linux.
	ticksPerSecond = 100
)

// ready waits until /readyz returns 200. A program without that page, such as external-provisioner, is ready when it serves HTTP.
func (i *instance) ready(ctx context.Context) error {
	return i.process.WaitReady(ctx, func(ctx context.Context) error {
		request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+i.address+"/readyz", nil)
		if err != nil {
			return err
		}
		response, err := http.DefaultClient.Do(request)
		if err != nil {
			return err
		}
		defer func() { _ = response.Body.Close() }()
		if _, err := io.Copy(io.Discard, response.Body); err != nil {
			return err
		}
		if response.StatusCode != http.StatusOK && response.StatusCode != http.StatusNotFound {
			return fmt.Errorf("not ready: %s", response.Status)
		}
		return nil
	})
}

// cancelOnExit waits until the program has ended, and then cancels.
func (i *instance) cancelOnExit(cancel context.CancelCauseFunc) {
	<-i.process.Done()
	cancel(i.errEnded())
}

// errEnded has only the end of the log, which an outage makes very long.
func (i *instance) errEnded() error {
	log := i.process.Log()
	return fmt.Errorf("the program has ended:\n%s", log[max(0, len(log)-3000):])
}

// moment is the resource usage of the program at one point in time.
type moment struct {
	cpu, controlPlaneCPU time.Duration
	traffic              map[operation]amount
}

// quiet waits until the program is idle and returns its resource usage.
func (s subject) quiet(ctx context.Context, w *world) (moment, error) {
	var last moment
	since, tick := time.Now(), time.NewTicker(quietTick)
	defer tick.Stop()
	for {
		cpu, err := s.cpu()
		if err != nil {
			return moment{}, err
		}
		now := moment{cpu: cpu, traffic: w.proxy.snapshot()}
		if last.traffic == nil || busier(last, now) {
			last, since = now, time.Now()
		}
		if time.Since(since) >= quietFor {
			now.controlPlaneCPU, err = cpuOf(w.cluster.PIDs())
			return now, err
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return moment{}, fmt.Errorf("the program does not come to rest: %w", context.Cause(ctx))
		}
	}
}

// busier reports whether the program was active between two moments. One tick of CPU time is ignored, because the Go
// runtime of an idle program uses some.
func busier(last, now moment) bool {
	if now.cpu-last.cpu > time.Second/ticksPerSecond {
		return true
	}
	for _, a := range since(last.traffic, now.traffic) {
		if a.Requests > 0 {
			return true
		}
	}
	return false
}

// cpu returns the user and system CPU time of all instances.
func (s subject) cpu() (time.Duration, error) {
	var pids []int
	for _, i := range s {
		if !i.process.Running() {
			return 0, i.errEnded()
		}
		pids = append(pids, i.process.PID())
	}
	return cpuOf(pids)
}

// cpuOf returns the user and system CPU time of the processes.
func cpuOf(pids []int) (time.Duration, error) { return sum(pids, "stat", parseCPU) }

// sum adds the values in a file of /proc/<pid> of the processes.
func sum[T ~int64](pids []int, file string, parse func(string) (T, error)) (total T, err error) {
	for _, pid := range pids {
		text, err := os.ReadFile(filepath.Join("/proc", strconv.Itoa(pid), file))
		if err != nil {
			return 0, err
		}
		value, err := parse(string(text))
		if err != nil {
			return 0, err
		}
		total += value
	}
	return total, nil
}

// parseCPU parses /proc/<pid>/stat. The name in parentheses can contain any character, so fields are counted from its
// end.
func parseCPU(stat string) (time.Duration, error) {
	const user, system = 11, 12
	fields := strings.Fields(stat[strings.LastIndexByte(stat, ')')+1:])
	if len(fields) <= system {
		return 0, fmt.Errorf("read the CPU time: %q", stat)
	}
	var ticks int64
	for _, at := range []int{user, system} {
		n, err := strconv.ParseInt(fields[at], 10, 64)
		if err != nil {
			return 0, fmt.Errorf("read the CPU time: %w", err)
		}
		ticks += n
	}
	return time.Duration(ticks) * time.Second / ticksPerSecond, nil
}

// memory returns a value of /proc/<pid>/status of the first instance in bytes: VmRSS, VmHWM or RssAnon.
func (s subject) memory(line string) (int64, error) {
	return sum([]int{s[0].process.PID()}, "status", func(status string) (int64, error) { return parseMemory(status, line) })
}

func parseMemory(status, line string) (int64, error) {
	for text := range strings.Lines(status) {
		name, value, _ := strings.Cut(text, ":")
		if fields := strings.Fields(value); name == line && len(fields) == 2 && fields[1] == "kB" {
			kib, err := strconv.ParseInt(fields[0], 10, 64)
			return kib << 10, err
		}
	}
	return 0, fmt.Errorf("no %s in the process's status", line)
}

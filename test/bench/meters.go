package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"regexp"
	"strconv"
	"sync"
	"time"

	"k8s.io/apimachinery/pkg/util/wait"

	"github.com/csi-sidecars/external-provisioner/test/memdriver"
)

// meters is a reading of the counters that an outage drives up.
type meters struct {
	at        time.Time
	cpu       time.Duration // of the program
	calls     int           // of CreateVolume
	etcdBytes int64
	traffic   map[operation]amount
}

func (s *stage) readMeters(ctx context.Context, calls *callLog) (meters, error) {
	etcdBytes, etcdErr := s.bytesIntoEtcd(ctx)
	cpu, cpuErr := s.program.cpu()
	m := meters{at: time.Now(), cpu: cpu, calls: calls.count(), etcdBytes: etcdBytes, traffic: s.proxy.snapshot()}
	return m, errors.Join(etcdErr, cpuErr)
}

// cpuPerCall returns the milliseconds for each call since an earlier reading.
func (m meters) cpuPerCall(earlier meters) float64 {
	return milliseconds(m.cpu-earlier.cpu) / float64(max(m.calls-earlier.calls, 1))
}

var (
	etcdServer   = regexp.MustCompile(`--etcd-servers=([^\x00]+)`)
	etcdReceived = regexp.MustCompile(`(?m)^etcd_network_client_grpc_received_bytes_total (\S+)$`)
)

// bytesIntoEtcd asks etcd how much the API server has sent it. The size of the program's requests
// wouldn't do, because a small patch rewrites the whole object.
func (w *world) bytesIntoEtcd(ctx context.Context) (int64, error) {
	args, err := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", w.cluster.APIServer().PID()))
	server := etcdServer.FindSubmatch(args)
	if server == nil {
		return 0, errors.Join(errors.New("the arguments of the API server name no etcd"), err)
	}

	request, err := http.NewRequestWithContext(ctx, http.MethodGet, string(server[1])+"/metrics", nil)
	if err != nil {
		return 0, err
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return 0, err
	}
	defer response.Body.Close()
	metrics, err := io.ReadAll(response.Body)
	match := etcdReceived.FindSubmatch(metrics)
	if match == nil {
		return 0, errors.Join(errors.New("the metrics of etcd lack the bytes that it has received"), err)
	}
	size, err := strconv.ParseFloat(string(match[1]), 64)
	return int64(size), err
}

// callLog has the times of the CreateVolume calls.
type callLog struct {
	mu    sync.Mutex
	total int
	began map[string][]time.Time // by name of the volume
}

// logCalls replaces the driver's own records until ctx ends. Those contain the requests, which
// would take gigabytes in a large outage.
func logCalls(ctx context.Context, driver *memdriver.Driver) *callLog {
	l := &callLog{began: map[string][]time.Time{}}
	driver.Change(func(c *memdriver.Config) { c.Observe = l.observe })
	go wait.Until(driver.ForgetCalls, time.Second, ctx.Done())
	return l
}

func (l *callLog) observe(c memdriver.Call) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if c.Method == createVolume {
		l.total++
		l.began[c.Key] = append(l.began[c.Key], c.Begin)
	}
}

func (l *callLog) count() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.total
}

// firstRetries returns the time from the first call to the second, for those volumes that have had two.
func (l *callLog) firstRetries(names []string) (retries []time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, name := range names {
		if began := l.began[name]; len(began) > 1 {
			retries = append(retries, began[1].Sub(began[0]))
		}
	}
	return retries
}

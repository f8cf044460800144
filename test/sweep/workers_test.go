package sweep

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	utilruntime "k8s.io/apimachinery/pkg/util/runtime"
)

const (
	workerVariable = "SWEEP_WORKER"
	// casesPerWorker bounds what the global registries of the libraries can accumulate.
	casesPerWorker = 500
	// hangTimeout is real time. The simulated clock stands still while a goroutine waits for a mutex.
	hangTimeout = time.Minute
)

// TestWorker is the child process. It plays the cases on its input, and writes a line for each result.
func TestWorker(t *testing.T) {
	if os.Getenv(workerVariable) == "" {
		t.Skip("only the other tests start it")
	}
	var cases []testCase
	utilruntime.Must(json.NewDecoder(os.Stdin).Decode(&cases))
	debug.SetTraceback("all")
	for _, c := range cases {
		watchdog := time.AfterFunc(hangTimeout, func() { panic("the case hangs") })
		utilruntime.Must(json.NewEncoder(os.Stdout).Encode(play(t, c, nil)))
		watchdog.Stop()
	}
}

// playAll plays the cases on all processors, and passes the results to collect, one at a time.
func playAll(ctx context.Context, cases []testCase, collect func(result)) {
	var mu sync.Mutex
	var workers errgroup.Group
	processors := runtime.GOMAXPROCS(0)
	workers.SetLimit(processors)
	for batch := range slices.Chunk(cases, min(casesPerWorker, len(cases)/processors+1)) {
		workers.Go(func() error {
			for len(batch) > 0 {
				results := playInChild(ctx, batch)
				batch = batch[len(results):]
				mu.Lock()
				for _, r := range results {
					collect(r)
				}
				mu.Unlock()
			}
			return nil
		})
	}
	_ = workers.Wait()
}

// playInChild returns the results up to and including a case that hangs or crashes.
func playInChild(ctx context.Context, cases []testCase) (results []result) {
	input, err := json.Marshal(cases)
	utilruntime.Must(err)
	var stderr strings.Builder
	child := exec.CommandContext(ctx, os.Args[0], "-test.run=^TestWorker$")
	// One processor is the cheapest, and keeps the order of goroutines nearly the same in each run.
	child.Env = append(os.Environ(), workerVariable+"=1", "GOMAXPROCS=1", "GOGC=800", "KUBE_CACHE_MUTATION_DETECTOR=false")
	child.Stdin = bytes.NewReader(input)
	child.Stderr = &stderr
	output, err := child.Output()

	decoder := json.NewDecoder(bytes.NewReader(output))
	for _, c := range cases {
		var r result
		if decoder.Decode(&r) != nil {
			crash := violation{Rule: crashed, Detail: fmt.Sprintf("%v: %.1500s", err, stderr.String())}
			return append(results, result{Case: c, Reached: true, Applied: true, Violations: []violation{crash}})
		}
		results = append(results, r)
	}
	return results
}

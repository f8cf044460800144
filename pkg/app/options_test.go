package app

import (
	"context"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/go-logr/logr/funcr"
	"github.com/spf13/pflag"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/setup/options"
)

// An embedding program gets the flags, defaults and checks of the command line.
func TestPublicOptions(t *testing.T) {
	t.Parallel()
	getenv := func(name string) string { return map[string]string{"NODE_NAME": "n"}[name] }
	public, want := NewOptions(ReadEnvironment(getenv, t.TempDir())), options.New(options.ReadEnvironment(getenv, t.TempDir()))
	for _, add := range []func(*pflag.FlagSet){public.AddFlags, want.AddFlags} {
		flags := pflag.NewFlagSet("", pflag.ContinueOnError)
		add(flags)
		if err := flags.Parse([]string{"--node-deployment", "--otlp-endpoint=localhost:1", "-v=2"}); err != nil {
			t.Fatal(err)
		}
	}
	got := public.internal()
	if !slices.Equal(got.Given(), want.Given()) {
		t.Errorf("given %q, want %q", got.Given(), want.Given())
	}
	got.Flags, want.Flags = options.Flags{}, options.Flags{}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("options %+v, want %+v", got, want)
	}
	public.Work.Timeout = 0
	if err := Run(t.Context(), public); err == nil || !strings.Contains(err.Error(), "--timeout") {
		t.Errorf("Run without a timeout: %v", err)
	}
}

// emptyAPIServer returns the URL of a server that responds to every request with 404.
func emptyAPIServer(t *testing.T) string {
	t.Helper()
	server := httptest.NewServer(http.NotFoundHandler())
	t.Cleanup(server.Close)
	return server.URL
}

func TestRunLogsAWarningOnce(t *testing.T) {
	t.Parallel()
	o := NewOptions(Environment{})
	o.Connection.Master = emptyAPIServer(t)
	o.Connection.CSIAddress = filepath.Join(t.TempDir(), "none.sock")
	o.Work.CloneWorkers = 0

	var warnings atomic.Int32
	logger := funcr.New(func(_, line string) {
		if strings.Contains(line, "--cloning-protection-threads=0") {
			warnings.Add(1)
		}
	}, funcr.Options{})
	ctx, cancel := context.WithCancel(klog.NewContext(t.Context(), logger))
	cancel()

	if err := Run(ctx, o); err != nil {
		t.Fatal(err)
	}
	if got := warnings.Load(); got != 1 {
		t.Errorf("the warning was logged %d times, want once", got)
	}
}

func TestAddFlagsSkipsAFlagOfTheDriver(t *testing.T) {
	t.Parallel()
	o := NewOptions(Environment{})
	want := o.Work.Timeout
	flags := pflag.NewFlagSet("my-driver", pflag.ContinueOnError)
	flags.Duration("timeout", 0, "")
	o.AddFlags(flags)

	if err := flags.Parse([]string{"--timeout=7h"}); err != nil {
		t.Fatal(err)
	}
	if o.Work.Timeout != want {
		t.Errorf("the sidecar's timeout is %s, want the default of %s", o.Work.Timeout, want)
	}
}

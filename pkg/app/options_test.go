package app

import (
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/pflag"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/options"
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

package app

import (
	"flag"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/spf13/pflag"

	"github.com/csi-sidecars/external-provisioner/pkg/driver"
	"github.com/csi-sidecars/external-provisioner/pkg/process"
	"github.com/csi-sidecars/external-provisioner/pkg/trace"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

var update = flag.Bool("update", false, "rewrite the golden files")

func golden(t *testing.T, name, got string) {
	t.Helper()
	if *update {
		if err := os.WriteFile(name, []byte(got), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(string(want), got); diff != "" {
		t.Errorf("%s, to be rewritten with -update (-want +got):\n%s", name, diff)
	}
}

// parse returns options from args, and fails the test when they cannot be read.
func parse(t *testing.T, env Environment, args ...string) *Options {
	t.Helper()
	_, _, o, err := line(env, args...)
	if err != nil {
		t.Fatalf("parse %q: %v", args, err)
	}
	return o
}

func TestHelpIsAsRecorded(t *testing.T) {
	t.Parallel()
	golden(t, "testdata/help.golden", start(t, "fail", nil, "--help").wait(t).stdout)
}

// contractFlags are the 51 flags that a drop-in has, with the defaults that it has; only the rate limits are higher.
var contractFlags = map[string]string{
	"csi-address": "/run/csi/socket", "kubeconfig": "", "master": "", "kube-api-qps": "50", "kube-api-burst": "100", "version": "false",
	"automaxprocs": "", "feature-gates": "",
	"volume-name-prefix": "pvc", "volume-name-uuid-length": "-1", "default-fstype": "", "extra-create-metadata": "false",
	"controller-publish-readonly": "false", "prevent-volume-mode-conversion": "true", "strict-topology": "false", "immediate-topology": "true",
	"timeout": "10s", "retry-interval-start": "1s", "retry-interval-max": "5m0s", "worker-threads": "100", "cloning-protection-threads": "1",
	"capacity-threads": "1", "snapshot-orphan-sweep-interval": "5m0s",
	"enable-capacity": "false", "capacity-ownerref-level": "1", "capacity-poll-interval": "1m0s", "capacity-for-immediate-binding": "false",
	"kube-api-capacity-qps": "10", "kube-api-capacity-burst": "20",
	"node-deployment": "false", "node-deployment-immediate-binding": "true", "node-deployment-base-delay": "20s", "node-deployment-max-delay": "1m0s",
	"leader-election": "false", "leader-election-namespace": "", "leader-election-lease-duration": "15s", "leader-election-renew-deadline": "10s",
	"leader-election-retry-period": "5s", "leader-election-labels": "",
	"http-endpoint": "", "metrics-address": "", "metrics-path": "/metrics", "enable-pprof": "false",
	"v": "0", "vmodule": "", "logging-format": "text", "log-flush-frequency": "5s", "log-text-split-stream": "false",
	"log-json-split-stream": "false", "log-text-info-buffer-size": "0", "log-json-info-buffer-size": "0",
}

// The recorded help has the defaults of the other flags.
func TestFlagsAreThoseOfTheContract(t *testing.T) {
	t.Parallel()
	if len(contractFlags) != 51 {
		t.Errorf("%d flags in the table of the contract, want 51", len(contractFlags))
	}
	all := pflag.NewFlagSet("", pflag.ContinueOnError)
	NewOptions(Environment{}).AddFlags(all)
	for name, want := range contractFlags {
		if f := all.Lookup(name); f == nil || f.DefValue != want {
			t.Errorf("--%s is missing or has another default than %q: %+v", name, want, f)
		}
	}
	all.VisitAll(func(f *pflag.Flag) {
		if f.Usage == "" || (f.Shorthand != "") != (f.Name == "v") {
			t.Errorf("--%s has the usage %q and the short form %q", f.Name, f.Usage, f.Shorthand)
		}
	})
}

func TestParseRefuses(t *testing.T) {
	t.Parallel()
	tests := map[string]struct {
		args []string
		want []string // phrases of the one line
	}{
		"an unknown flag":                         {[]string{"--nosuch"}, []string{"unknown flag: --nosuch"}},
		"a misspelt flag, with a suggestion":      {[]string{"--csi-sddress=/x"}, []string{"--csi-sddress", "did you mean --csi-address?"}},
		"an underscore, with a suggestion":        {[]string{"--worker_threads=1"}, []string{"did you mean --worker-threads?"}},
		"another case, with a suggestion":         {[]string{"--Timeout=1s"}, []string{"did you mean --timeout?"}},
		"one dash, with the right form":           {[]string{"-csi-address=/x"}, []string{"-csi-address", "use two dashes: --csi-address"}},
		"a removed flag, with its replacement":    {[]string{"--provisioner=x"}, []string{"unknown flag: --provisioner", "the driver reports its name"}},
		"the old timeout":                         {[]string{"--connection-timeout=1s"}, []string{"--timeout"}},
		"the old election":                        {[]string{"--enable-leader-election"}, []string{"use --leader-election"}},
		"the old election type":                   {[]string{"--leader-election-type=leases"}, []string{"--leader-election"}},
		"an interim spelling":                     {[]string{"--extraCreateMetadata"}, []string{"use --extra-create-metadata"}},
		"another interim spelling":                {[]string{"--defaultFSType=ext4"}, []string{"use --default-fstype"}},
		"the old capacity mode":                   {[]string{"--capacity-controller-deployment-mode=central"}, []string{"--enable-capacity"}},
		"a flag of the old logger":                {[]string{"--alsologtostderr"}, []string{"unknown flag: --alsologtostderr", "--logging-format"}},
		"a flag of the old logger with a word":    {[]string{"--log_dir=/x"}, []string{"--vmodule"}},
		"a flag of the old logger with one dash":  {[]string{"-logtostderr"}, []string{"-logtostderr", "--logging-format"}},
		"a negative number of threads":            {[]string{"--worker-threads=-1"}, []string{"worker-threads", "-1"}},
		"more threads than there can be":          {[]string{"--worker-threads=4294967296"}, []string{"worker-threads", "out of range"}},
		"a duration without a unit":               {[]string{"--timeout=10"}, []string{"timeout", "missing unit"}},
		"a gate that is no bool":                  {[]string{"--feature-gates=Topology=maybe"}, []string{"feature-gates", "Topology: maybe"}},
		"a gate without a value":                  {[]string{"--feature-gates=Topology"}, []string{"feature-gates", "expect string=bool"}},
		"a label without a colon":                 {[]string{"--leader-election-labels=a=b"}, []string{"leader-election-labels", "key:value"}},
		"a label with two colons":                 {[]string{"--leader-election-labels=a:b:c"}, []string{"key:value"}},
		"no labels":                               {[]string{"--leader-election-labels="}, []string{"key:value"}},
		"a bool that is none":                     {[]string{"--leader-election=yes"}, []string{"leader-election"}},
		"a flag without its value":                {[]string{"--timeout"}, []string{"needs an argument", "--timeout"}},
		"--automaxprocs with a word":              {[]string{"--automaxprocs=many"}, []string{"automaxprocs", "true or false"}},
		"--version does not save what is unknown": {[]string{"--version", "--nosuch"}, []string{"--nosuch"}},
	}
	for name, tc := range tests {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			_, _, _, err := line(Environment{}, tc.args...)
			if err == nil {
				t.Fatalf("%q is accepted", tc.args)
			}
			if strings.Contains(err.Error(), "\n") {
				t.Errorf("error has more than one line: %q", err)
			}
			for _, want := range tc.want {
				if !strings.Contains(err.Error(), want) {
					t.Errorf("error %q does not mention %q", err, want)
				}
			}
		})
	}
}

func TestParseGrammar(t *testing.T) {
	t.Parallel()
	o := parse(t, Environment{}, "--timeout", "3s", "-v4", "--worker-threads=0x10", "--capacity-threads=010", "--retry-interval-start=1s", "--retry-interval-start=2s",
		"--strict-topology", "--immediate-topology=F", "--feature-gates=Topology=true", "--feature-gates=AllAlpha=1",
		"--leader-election-labels=a:b", "--leader-election-labels=c:,d:e", "--automaxprocs=", "--deletion-secret-namespaces=b,a", "--deletion-secret-namespaces=a",
		"run", "", "--")
	got := map[string]any{
		"timeout": o.Work.Timeout, "v": uint32(o.Logging.Verbosity), "workers": o.Work.Workers, "capacity": o.Capacity.Workers, "start": o.Work.RetryStart,
		"strict": o.Provisioning.StrictTopology, "immediate": o.Provisioning.ImmediateTopology, "gates": o.Connection.FeatureGates, "labels": o.Election.Labels,
		"maxprocs": o.Connection.setMaxProcs, "namespaces": o.Provisioning.DeletionSecretNamespaces,
	}
	want := map[string]any{
		"timeout": 3 * time.Second, "v": uint32(4), "workers": 16, "capacity": 8, "start": 2 * time.Second,
		"strict": true, "immediate": false, "gates": map[string]bool{"AllAlpha": true, "Topology": true}, "labels": map[string]string{"a": "b", "c": "", "d": "e"},
		"maxprocs": true, "namespaces": []string{"b", "a", "a"},
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("options (-want +got):\n%s", diff)
	}
	if o := parse(t, Environment{}, "--automaxprocs", "--automaxprocs=false"); o.Connection.setMaxProcs {
		t.Error("--automaxprocs=false did not undo --automaxprocs")
	}
}

// valid returns options from args that are in order.
func valid(t *testing.T, env Environment, args ...string) *Options {
	t.Helper()
	o := parse(t, env, args...)
	if _, err := o.Validate(); err != nil {
		t.Fatal(err)
	}
	return o
}

func TestOptionsReadEnvironmentAndFlags(t *testing.T) {
	t.Parallel()
	env := Environment{
		kubeconfig: "/a:/c", nodeName: "n1", namespace: "ns", podName: "pod.0", podNamespace: "podns",
		hostname: "host", accountNamespace: "accountns", accountPod: process.Pod{Name: "tokenpod", UID: "u"},
	}
	o := valid(t, env, "--kubeconfig=/b", "--metrics-address=:1", "--node-deployment", "--volume-name-uuid-length=40", "--worker-threads=7", "--delete-threads=3",
		"--create-metadata-annotations=b/*,a", "--create-metadata-labels=c", "--pv-copy-annotations=d", "--pv-copy-labels=e,e")
	settings, err := o.settings(driver.Identity{})
	if err != nil {
		t.Fatal(err)
	}
	holder, _ := o.holder("d") // no lock is no matter here
	central := valid(t, Environment{nodeName: "n1"}, "--kubeconfig=/b")
	got := map[string]any{
		"kubeconfig": o.address().Kubeconfigs, "address": o.HTTP.address(), "node": o.nodeName(), "no node": central.nodeName(), "holder": holder.Pod(),
		"lease namespace": o.leaseNamespace(), "no namespace": central.leaseNamespace(),
		"creating": o.Work.creating(), "deleting": o.Work.deleting(), "keys": []volume.ClaimKeys{settings.CreateMetadata, settings.CopyToPV},
		"the flag's kubeconfig": central.address().Kubeconfigs,
	}
	want := map[string]any{
		"kubeconfig": []string{"/a", "/c"}, "address": ":1", "node": "n1", "no node": "", "holder": "pod-0",
		"lease namespace": "podns", "no namespace": "default", "creating": 7, "deleting": 3,
		"keys":                  []volume.ClaimKeys{{Annotations: volume.Keys{"a", "b/*"}, Labels: volume.Keys{"c"}}, {Annotations: volume.Keys{"d"}, Labels: volume.Keys{"e"}}},
		"the flag's kubeconfig": []string{"/b"},
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("options (-want +got):\n%s", diff)
	}
}

func TestTraceConfig(t *testing.T) {
	t.Parallel()
	env := Environment{hostname: "host", otlpHeaders: "api-key=x", otlpCertificate: "/ca.crt", traceSampler: "parentbased_traceidratio", traceSamplerArg: "0.1"}
	want := trace.Config{
		Endpoint: trace.Endpoint{Target: "c:4317", TLS: true}, Ratio: 0.1, Headers: map[string]string{"api-key": "x"}, CAFile: "/ca.crt",
		Instance: "host",
	}
	got, errs := valid(t, env, "--otlp-endpoint=https://c:4317").Traces.config(env)
	if diff := cmp.Diff(want, got); diff != "" || len(errs) > 0 {
		t.Errorf("errors %v, traces (-want +got):\n%s", errs, diff)
	}
}

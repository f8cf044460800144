package options

import (
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"github.com/google/go-cmp/cmp"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/csi-sidecars/external-provisioner/pkg/driver"
	"github.com/csi-sidecars/external-provisioner/pkg/process"
	"github.com/csi-sidecars/external-provisioner/pkg/process/trace"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// parse returns options from args, and fails the test when they cannot be read.
func parse(t *testing.T, env Environment, args ...string) *Options {
	t.Helper()
	nothing := func(*cobra.Command, []string) {}
	root := &cobra.Command{Args: NoArguments, Run: nothing}
	root.AddCommand(&cobra.Command{Use: RunCommand, Args: NoArguments, Run: nothing})
	o := New(env)
	o.AddFlags(root.PersistentFlags())
	root.SetArgs(o.Trim(root, args))
	if err := root.Execute(); err != nil {
		t.Fatalf("parse %q: %v", args, err)
	}
	return o
}

// contractFlags are the 54 flags that a drop-in has, with the defaults that it has; only the rate limits are higher.
var contractFlags = map[string]string{
	"csi-address": "/run/csi/socket", "kubeconfig": "", "master": "", "kube-api-qps": "50", "kube-api-burst": "100", "version": "false",
	"automaxprocs": "", "feature-gates": "", "secret-cache-ttl": "0s", "secret-cache-max-entries": "128",
	"volume-name-prefix": "pvc", "volume-name-uuid-length": "-1", "default-fstype": "", "extra-create-metadata": "false",
	"controller-publish-readonly": "false", "prevent-volume-mode-conversion": "true", "strict-topology": "false", "immediate-topology": "true",
	"timeout": "10s", "retry-interval-start": "1s", "retry-interval-max": "5m0s", "worker-threads": "100", "cloning-protection-threads": "1",
	"capacity-threads": "1", "snapshot-orphan-sweep-interval": "5m0s",
	"enable-capacity": "false", "capacity-ownerref-level": "1", "capacity-poll-interval": "1m0s", "capacity-for-immediate-binding": "false",
	"kube-api-capacity-qps": "10", "kube-api-capacity-burst": "20",
	"node-deployment": "false", "node-deployment-immediate-binding": "true", "node-deployment-base-delay": "20s", "node-deployment-max-delay": "1m0s",
	"node-deployment-pv-label-filter": "false",
	"leader-election":                 "false", "leader-election-namespace": "", "leader-election-lease-duration": "15s", "leader-election-renew-deadline": "10s",
	"leader-election-retry-period": "5s", "leader-election-labels": "",
	"http-endpoint": "", "metrics-address": "", "metrics-path": "/metrics", "enable-pprof": "false",
	"v": "0", "vmodule": "", "logging-format": "text", "log-flush-frequency": "5s", "log-text-split-stream": "false",
	"log-json-split-stream": "false", "log-text-info-buffer-size": "0", "log-json-info-buffer-size": "0",
}

// The recorded help has the defaults of the other flags.
func TestFlagsAreThoseOfTheContract(t *testing.T) {
	t.Parallel()
	if len(contractFlags) != 54 {
		t.Errorf("%d flags in the table of the contract, want 54", len(contractFlags))
	}
	all := pflag.NewFlagSet("", pflag.ContinueOnError)
	New(Environment{}).AddFlags(all)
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

func TestParseGrammar(t *testing.T) {
	t.Parallel()
	o := parse(t, Environment{}, "--timeout", "3s", "-v4", "--worker-threads=0x10", "--capacity-threads=010", "--retry-interval-start=1s", "--retry-interval-start=2s",
		"--strict-topology", "--immediate-topology=F", "--feature-gates=Topology=true", "--feature-gates=AllAlpha=1",
		"--leader-election-labels=a:b", "--leader-election-labels=c:,d:e", "--automaxprocs=", "--deletion-secret-namespaces=b,a", "--deletion-secret-namespaces=a",
		"run", "", "--")
	got := map[string]any{
		"timeout": o.Work.Timeout, "v": uint32(o.Logging.Verbosity), "workers": o.Work.Workers, "capacity": o.Capacity.Workers, "start": o.Work.RetryStart,
		"strict": o.Provisioning.StrictTopology, "immediate": o.Provisioning.ImmediateTopology, "gates": o.Connection.FeatureGates, "labels": o.Election.Labels,
		"maxprocs": o.Connection.SetMaxProcs, "namespaces": o.Provisioning.DeletionSecretNamespaces,
	}
	want := map[string]any{
		"timeout": 3 * time.Second, "v": uint32(4), "workers": 16, "capacity": 8, "start": 2 * time.Second,
		"strict": true, "immediate": false, "gates": map[string]bool{"AllAlpha": true, "Topology": true}, "labels": map[string]string{"a": "b", "c": "", "d": "e"},
		"maxprocs": true, "namespaces": []string{"b", "a", "a"},
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("options (-want +got):\n%s", diff)
	}
	if o := parse(t, Environment{}, "--automaxprocs", "--automaxprocs=false"); o.Connection.SetMaxProcs {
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
		Kubeconfig: "/a:/c", NodeName: "n1", Namespace: "ns", PodName: "pod.0", PodNamespace: "podns",
		Hostname: "host", AccountNamespace: "accountns", AccountPod: process.Pod{Name: "tokenpod", UID: "u"},
	}
	o := valid(t, env, "--kubeconfig=/b", "--metrics-address=:1", "--node-deployment", "--volume-name-uuid-length=40", "--worker-threads=7", "--delete-threads=3",
		"--create-metadata-annotations=b/*,a", "--create-metadata-labels=c", "--pv-copy-annotations=d", "--pv-copy-labels=e,e")
	settings, err := o.Settings(driver.Identity{})
	if err != nil {
		t.Fatal(err)
	}
	holder, _ := o.Holder("d") // no lock is no matter here
	central := valid(t, Environment{NodeName: "n1"}, "--kubeconfig=/b")
	got := map[string]any{
		"kubeconfig": o.Address().Kubeconfigs, "address": o.HTTP.Endpoint(), "node": o.NodeName(), "no node": central.NodeName(), "holder": holder.Pod(),
		"lease namespace": o.LeaseNamespace(), "no namespace": central.LeaseNamespace(),
		"creating": o.Work.Creating(), "deleting": o.Work.Deleting(), "keys": []volume.ClaimKeys{settings.CreateMetadata, settings.CopyToPV},
		"the flag's kubeconfig": central.Address().Kubeconfigs,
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
	env := Environment{Hostname: "host", otlpHeaders: "api-key=x", otlpCertificate: "/ca.crt", traceSampler: "parentbased_traceidratio", traceSamplerArg: "0.1"}
	want := trace.Config{
		Endpoint: trace.Endpoint{Target: "c:4317", TLS: true}, Ratio: 0.1, Headers: map[string]string{"api-key": "x"}, CAFile: "/ca.crt",
		Instance: "host",
	}
	got, errs := valid(t, env, "--otlp-endpoint=https://c:4317").Traces.config(env)
	if diff := cmp.Diff(want, got); diff != "" || len(errs) > 0 {
		t.Errorf("errors %v, traces (-want +got):\n%s", errs, diff)
	}
}

// Feature gate Topology takes the capability away, and nothing else does.
func TestTopologyNeedsGateAndCapability(t *testing.T) {
	t.Parallel()
	for _, gate := range []bool{false, true} {
		for _, capable := range []bool{false, true} {
			identity := driver.Identity{Plugin: driver.PluginSet{}}
			if capable {
				identity.Plugin[csi.PluginCapability_Service_VOLUME_ACCESSIBILITY_CONSTRAINTS] = struct{}{}
			}
			if got := CapabilitiesOf(identity, Gates{Topology: gate}).Topology; got != (gate && capable) {
				t.Errorf("topology %v with gate %v and capability %v", got, gate, capable)
			}
		}
	}
	if valid(t, Environment{}, "--feature-gates=Topology=false").Gates().Topology {
		t.Error("the flag does not reach the gate")
	}
}

func TestDeleteDelayTakesDays(t *testing.T) {
	t.Parallel()
	if got := parse(t, Environment{}, "--delete-delay=1d12h").Provisioning.DeleteDelay; got != 36*time.Hour {
		t.Errorf("got %s", got)
	}
	if err := new(durationWithDays).Set("72"); err == nil {
		t.Error("a number without a unit is accepted")
	}
}

package app

import (
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/util/sets"
)

// An input is a flag, an environment variable, or one of these.
const (
	gatePrefix = "gate "
	// These two begin the capabilities of the driver.
	servicePrefix = "service "
	rpcPrefix     = "rpc "

	// inTreeDriver names the driver after one that replaces an in-tree plugin.
	inTreeDriver     = "in-tree driver"
	accountNamespace = "namespace of the service account"
)

const inTreePlugin = "kubernetes.io/aws-ebs"

// values gives each input its own value. Spell it as Go prints it, such as 1m0s.
var values = map[string]string{
	"--csi-address":    "/simulated/csi.sock",
	"--kube-api-qps":   "31",
	"--kube-api-burst": "32",

	"--secret-cache-ttl":         "11m0s",
	"--secret-cache-max-entries": "35",

	"--volume-name-prefix":          "prefix",
	"--volume-name-uuid-length":     "17",
	"--volume-name-template":        "${pvc.name}",
	"--volume-name-max-length":      "71",
	"--default-fstype":              "xfs",
	"--delete-delay":                "40m0s",
	"--deletion-secret-namespaces":  "first,second",
	"--create-metadata-annotations": "example.com/sent-annotation",
	"--create-metadata-labels":      "example.com/sent-label",
	"--pv-copy-annotations":         "example.com/copied-annotation",
	"--pv-copy-labels":              "example.com/copied-label",

	"--timeout":                        "41s",
	"--create-timeout":                 "42s",
	"--restore-timeout":                "43s",
	"--clone-timeout":                  "44s",
	"--delete-timeout":                 "46s",
	"--retry-interval-start":           "2s",
	"--retry-interval-max":             "47s",
	"--worker-threads":                 "3",
	"--create-threads":                 "4",
	"--delete-threads":                 "6",
	"--max-creates-per-source":         "7",
	"--cloning-protection-threads":     "8",
	"--snapshot-orphan-sweep-interval": "7m0s",
	"--shutdown-drain-timeout":         "13s",

	"--capacity-ownerref-level": "2",
	"--capacity-poll-interval":  "8m0s",
	"--capacity-threads":        "9",
	"--kube-api-capacity-qps":   "33",
	"--kube-api-capacity-burst": "34",

	"--node-deployment-base-delay": "48s",
	"--node-deployment-max-delay":  "49s",

	"--leader-election-namespace":      "of-the-flag",
	"--leader-election-lease-duration": "29s",
	"--leader-election-renew-deadline": "19s",
	"--leader-election-retry-period":   "9s",
	"--leader-election-labels":         "team:storage",

	"NODE_NAME":               "this-node",
	"NAMESPACE":               "of-capacity",
	"POD_NAME":                "this-pod",
	"POD_NAMESPACE":           "of-the-pod",
	accountNamespace:          "of-the-account",
	"KUBECONFIG":              "/simulated/kubeconfig",
	"KUBERNETES_SERVICE_HOST": "simulation.invalid",
	"HOME":                    "/simulated/home",
	"GOMAXPROCS":              "11",
	"GOGC":                    "120",
	"GOMEMLIMIT":              "1GiB",

	"HTTP2_READ_IDLE_TIMEOUT_SECONDS": "51",
	"HTTP2_PING_TIMEOUT_SECONDS":      "52",
	"KUBE_FEATURE_WatchListClient":    "false",

	"KUBE_FEATURE_WatchListClientConcurrentDecoding": "1",

	"OTEL_EXPORTER_OTLP_HEADERS":            "for=all",
	"OTEL_EXPORTER_OTLP_TRACES_HEADERS":     "for=traces",
	"OTEL_EXPORTER_OTLP_CERTIFICATE":        "/simulated/all.crt",
	"OTEL_EXPORTER_OTLP_TRACES_CERTIFICATE": "/simulated/traces.crt",
	"OTEL_TRACES_SAMPLER":                   "traceidratio",
	"OTEL_TRACES_SAMPLER_ARG":               "0.5",
}

// omissible has the values whose absence turns something off, or lets another input take their place.
var omissible = []string{
	"--kube-api-qps",
	"--kube-api-burst",
	"--kube-api-capacity-qps",
	"--kube-api-capacity-burst",
	"--secret-cache-ttl",
	"--volume-name-template",
	"--delete-timeout",
	"--create-threads",
	"--delete-threads",
	"--snapshot-orphan-sweep-interval",
	"--leader-election-namespace",
	"--otlp-endpoint",
	"POD_NAMESPACE",
	accountNamespace,
	"KUBERNETES_SERVICE_HOST",
	"KUBE_FEATURE_WatchListClient",
	"OTEL_EXPORTER_OTLP_TRACES_HEADERS",
	"OTEL_EXPORTER_OTLP_TRACES_CERTIFICATE",
}

// labelFilter is an error without --node-deployment, so a setup never has it alone.
const labelFilter = "--node-deployment-pv-label-filter"

// switches has the inputs that are either on or off.
var switches = []string{
	"--leader-election",
	"--node-deployment",
	"--enable-capacity",

	"--extra-create-metadata",
	"--controller-publish-readonly",
	"--prevent-volume-mode-conversion",
	"--strict-topology",
	"--immediate-topology",
	"--grow-to-source-size",
	"--keep-node-topology",
	"--topology-optional",
	"--quiet-events",
	"--operation-leases",
	"--capacity-for-immediate-binding",
	"--capacity-respect-allowed-topologies",
	"--node-deployment-immediate-binding",
	"--node-deployment-cleanup",
	labelFilter,

	"gate Topology",
	"gate VolumeAttributesClass",
	"gate CrossNamespaceVolumeDataSource",

	inTreeDriver,
	"service CONTROLLER_SERVICE",
	"service VOLUME_ACCESSIBILITY_CONSTRAINTS",
	"rpc CREATE_DELETE_VOLUME",
	"rpc CREATE_DELETE_SNAPSHOT",
	"rpc CLONE_VOLUME",
	"rpc MODIFY_VOLUME",
	"rpc PUBLISH_UNPUBLISH_VOLUME",
	"rpc SINGLE_NODE_MULTI_WRITER",
	"rpc GET_CAPACITY",
}

// modes has the switches that each mode leaves off.
var modes = map[string][]string{
	"central":               {"--leader-election", "--node-deployment", "--enable-capacity"},
	"central with capacity": {"--leader-election", "--node-deployment"},
	"elected":               {"--node-deployment", "--enable-capacity"},
	"elected with capacity": {"--node-deployment"},
	"node":                  {"--leader-election", "--enable-capacity"},
	"node with capacity":    {"--leader-election"},
}

// setup has the inputs of one sidecar.
type setup struct {
	inputs map[string]string
	// asked has the inputs that get was called for, also in derived setups.
	asked sets.Set[string]
}

// allOn returns a setup with all values and switches. It has no traces, which need a collector.
func allOn() setup {
	s := setup{inputs: maps.Clone(values), asked: sets.New[string]()}
	for _, name := range switches {
		s.inputs[name] = yes
	}
	return s
}

func inMode(mode string) setup { return allOn().without(modes[mode]...) }

// setups yields each mode with all other inputs on, and with all off. To tell the switches apart, it
// then flips one at a time, in two modes that have all parts between them.
func setups(collector string) iter.Seq2[string, setup] {
	others := slices.DeleteFunc(slices.Concat(switches, omissible), func(name string) bool {
		return slices.Contains(modes["central"], name)
	})
	all := map[string]setup{}
	for mode := range modes {
		on := inMode(mode).with("--otlp-endpoint", collector)
		off := on.without(others...)
		all[mode+"/all off"] = off
		all[mode+"/all on"] = on
		if mode == "elected with capacity" || mode == "node with capacity" {
			for _, name := range others {
				all[mode+"/without "+name] = on.without(name)
				all[mode+"/with only "+name] = off.with(name, on.inputs[name])
			}
		}
	}

	return func(yield func(string, setup) bool) {
		for _, name := range slices.Sorted(maps.Keys(all)) {
			if !yield(name, all[name]) {
				return
			}
		}
	}
}

func (s setup) with(name, value string) setup {
	s.inputs = maps.Clone(s.inputs)
	s.inputs[name] = value
	return s.valid()
}

func (s setup) without(names ...string) setup {
	s.inputs = maps.Clone(s.inputs)
	for _, name := range names {
		delete(s.inputs, name)
	}
	return s.valid()
}

func (s setup) valid() setup {
	if s.inputs["--node-deployment"] == unset {
		delete(s.inputs, labelFilter)
	}
	return s
}

func (s setup) get(name string) string {
	s.asked.Insert(name)
	return s.inputs[name]
}

func (s setup) has(name string) bool { return s.get(name) != unset }

func (s setup) driverName() string {
	if s.inputs[inTreeDriver] == yes {
		return "ebs.csi.aws.com"
	}
	return "wired.example.com"
}

func (s setup) arguments() []string {
	flags := maps.Clone(s.inputs)
	if flags["--volume-name-template"] != unset {
		delete(flags, "--volume-name-uuid-length") // A template always gets the whole UID.
	}
	if flags["--snapshot-orphan-sweep-interval"] == unset {
		flags["--snapshot-orphan-sweep-interval"] = "0"
	}
	for _, name := range switches {
		flags[name] = fmt.Sprint(flags[name] == yes)
	}

	var arguments []string
	for name, value := range flags {
		if gate, isGate := strings.CutPrefix(name, gatePrefix); isGate {
			arguments = append(arguments, "--feature-gates="+gate+"="+value)
		} else if strings.HasPrefix(name, "--") {
			arguments = append(arguments, name+"="+value)
		}
	}
	return arguments
}

package app

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/spf13/pflag"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/events"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/operations"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/capacity"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/nodecleanup"
	"github.com/csi-sidecars/external-provisioner/pkg/process"
	"github.com/csi-sidecars/external-provisioner/pkg/process/trace"
	"github.com/csi-sidecars/external-provisioner/pkg/setup/options"
	"github.com/csi-sidecars/external-provisioner/test/util/collector"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// The tests of a flag and those of a controller both pass if nothing connects the two. So this test
// starts the whole sidecar, and compares each field that a part has received with wantedWiring.
//
// wiring_inputs_test.go has the flags and other inputs, and wiring_received_test.go reads the parts.
// wiring_behavior_test.go covers what only a closure or a local variable holds, and
// wiring_process_test.go what a simulation replaces or leaves out.
func TestEachPartGetsItsInputs(t *testing.T) {
	for name, s := range setups(collector.Serve(t).Address()) {
		passed := t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := newSimulation(t, s)
				sidecar := m.run()
				time.Sleep(time.Second)
				m.add(fixture.PV("foreign").Obj()) // A cache catches up with its next change.
				synctest.Sleep(time.Second)
				checkWiring(t, wantedWiring(s), receivedWiring(t, sidecar))
			})
		})
		if !passed {
			break // Most other setups would repeat the message.
		}
	}
}

func checkWiring(t *testing.T, want, got wiring) {
	t.Helper()
	for _, part := range sets.List(sets.KeySet(want).Union(sets.KeySet(got))) {
		if got[part] == nil {
			t.Errorf("the sidecar has no %s", part)
			continue
		}
		for _, field := range sets.List(sets.KeySet(want[part]).Union(sets.KeySet(got[part]))) {
			wanted, isStated := want[part][field]
			value, exists := got[part][field]
			switch {
			case !isStated:
				t.Errorf("%s: %s is %q. If it is new, set it in pkg/app, and state its source in wantedWiring", part, field, value)
			case !exists:
				t.Errorf("%s has no field %s. If you removed it, remove it from wantedWiring too", part, field)
			case value != wanted:
				t.Errorf("%s: %s is %q, want %q. Look where pkg/app, caches or options sets it", part, field, value, wanted)
			}
		}
	}
}

// notInWiring has the flags and feature gates that reach no part of wantedWiring, each with the reason.
var notInWiring = map[string]string{
	"--kubeconfig":      "TestKubeconfigReachesTheClients",
	"--master":          "TestKubeconfigReachesTheClients",
	"--http-endpoint":   "TestHTTPServerHasAllMetrics",
	"--metrics-address": "TestHTTPServerHasAllMetrics",
	"--metrics-path":    "TestHTTPServerHasAllMetrics",
	"--enable-pprof":    "TestHTTPServerHasAllMetrics",
	"--feature-gates":   "Each gate is an input.",
	"--automaxprocs":    "TestProcessors",
	"--version":         "TestVersionAlwaysWins",

	"gate ReleaseLeaderElectionOnExit": "It has no effect.",
	"gate AllAlpha":                    "It sets other gates.",
	"gate AllBeta":                     "It sets other gates.",
}

func TestEachFlagReachesAPart(t *testing.T) {
	t.Parallel()
	s := allOn()
	wantedWiring(s)

	var inputs []string
	sections := NewOptions(Environment{}).internal().Sections()
	delete(sections.FlagSets, "Logging") // Main applies those to the process.
	for _, section := range sections.FlagSets {
		section.VisitAll(func(flag *pflag.Flag) {
			inputs = append(inputs, "--"+flag.Name)
			if value, exists := values["--"+flag.Name]; exists && value == flag.DefValue {
				t.Errorf("--%s has its default in values, so a part could ignore it unnoticed", flag.Name)
			}
		})
	}
	for _, gate := range options.KnownGates() {
		inputs = append(inputs, gatePrefix+gate)
	}

	for _, input := range inputs {
		if !s.asked.Has(input) && notInWiring[input] == "" {
			t.Errorf("%s reaches no part. Add it to values or switches, and state in wantedWiring which field gets it", input)
		}
	}
}

// No part keeps these configurations where reflection could read them.
func TestEachHiddenConfigHasItsKnownFields(t *testing.T) {
	t.Parallel()
	for config, tested := range map[reflect.Type]string{
		reflect.TypeFor[nodecleanup.Config]():       "Cache Client Clock Recorder Driver InTree Interval ClaimGrace VolumeGrace DeleteDelay",
		reflect.TypeFor[operations.SweeperConfig](): "Leases Nodes Driver",
		reflect.TypeFor[capacity.SweeperConfig]():   "Client Metadata DriverName Namespace Interval",
		reflect.TypeFor[cluster.OwnerConfig]():      "Metadata Discovery Namespace Pod Level",
		reflect.TypeFor[cluster.ClientConfig]():     "Version Provisioning Capacity Events OperationsConnection Pings HeapLimit NoStreamingLists AroundLogin",
		reflect.TypeFor[process.HTTPConfig]():       "Address MetricsPath Pprof",
		reflect.TypeFor[trace.Config]():             "Endpoint Ratio Headers CAFile Version Instance",
	} {
		for field := range config.Fields() {
			if !slices.Contains(strings.Fields(tested), field.Name) {
				t.Errorf("%s has the new field %s. Show its effect in wiring_behavior_test.go, and then list it here", config, field.Name)
			}
		}
	}
}

func TestNoTwoInputsHaveTheSameValue(t *testing.T) {
	t.Parallel()
	owners := map[string]string{}
	for _, input := range slices.Sorted(maps.Keys(values)) {
		if other, taken := owners[values[input]]; taken {
			t.Errorf("%s and %s are both %q, so they could be swapped unnoticed", other, input, values[input])
		}
		owners[values[input]] = input
	}
}

// wiring has the fields of each part of a sidecar, as describe spells them.
type wiring map[string]fields

type fields map[string]string

const (
	// unset is any zero value, including false.
	unset = ""
	yes   = "true"
	// closure is a function without a name, so another test must show what it does.
	closure = "closure"
)

func when(condition bool, value string) string {
	if condition {
		return value
	}
	return unset
}

// wantedWiring states what each part must receive.
func wantedWiring(s setup) wiring {
	var (
		elected    = s.has("--leader-election")
		onNode     = s.has("--node-deployment")
		publishes  = s.has("--enable-capacity")
		cleansUp   = onNode && s.has("--node-deployment-cleanup")
		labelsPVs  = s.has(labelFilter)
		hasPeers   = onNode && s.has("--node-deployment-immediate-binding")
		traces     = s.has("--otlp-endpoint")
		topology   = s.has("gate Topology") && s.has("service VOLUME_ACCESSIBILITY_CONSTRAINTS")
		clones     = s.has("rpc CLONE_VOLUME")
		sweeps     = s.has("rpc CREATE_DELETE_SNAPSHOT") && s.has("--snapshot-orphan-sweep-interval")
		attaches   = s.has("rpc PUBLISH_UNPUBLISH_VOLUME")
		hasGrants  = s.has("gate CrossNamespaceVolumeDataSource")
		indexesAll = !onNode && (topology || publishes)
	)
	hostname, _ := os.Hostname()
	var (
		driver         = s.driverName()
		lease          = when(s.has(inTreeDriver), "ebs-csi-aws-com") + when(!s.has(inTreeDriver), "wired-example-com")
		node           = when(onNode, s.get("NODE_NAME"))
		nodeTopology   = when(onNode, nodeKey+":"+ownZone)
		translator     = when(s.has(inTreeDriver), "options.translator")
		podNamespace   = cmp.Or(s.get("POD_NAMESPACE"), s.get(accountNamespace))
		pod            = "v1 Pod " + cmp.Or(podNamespace, s.get("NAMESPACE")) + "/" + holderPod
		leaseNamespace = cmp.Or(s.get("--leader-election-namespace"), podNamespace, "default")
		retryStart     = s.get("--retry-interval-start")
		retryMax       = s.get("--retry-interval-max")
		noStreaming    = when(s.has("KUBE_FEATURE_WatchListClient"), yes)
		spread         = when(onNode, "10s")
		grants         = when(hasGrants, "cluster.Informers.Grants")
		awayLimit      = when(elected, s.get("--leader-election-lease-duration"))
		driverEvents   = "events of " + events.Component(driver, hostname)
		ownEvents      = "events of " + wellknown.EventComponent
	)

	w := wiring{}
	w["environment"] = fields{
		"Kubeconfig":       s.get("KUBECONFIG"),
		"NodeName":         s.get("NODE_NAME"),
		"Namespace":        s.get("NAMESPACE"),
		"PodName":          s.get("POD_NAME"),
		"PodNamespace":     s.get("POD_NAMESPACE"),
		"GOMAXPROCS":       s.get("GOMAXPROCS"),
		"GOGC":             s.get("GOGC"),
		"GOMEMLIMIT":       s.get("GOMEMLIMIT"),
		"Home":             s.get("HOME"),
		"InCluster":        when(s.has("KUBERNETES_SERVICE_HOST"), yes),
		"Hostname":         hostname,
		"AccountNamespace": s.get(accountNamespace),
		"AccountPod.Name":  tokenPod,
		"AccountPod.UID":   tokenPodUID,
		"otlpHeaders":      cmp.Or(s.get("OTEL_EXPORTER_OTLP_TRACES_HEADERS"), s.get("OTEL_EXPORTER_OTLP_HEADERS")),
		"otlpCertificate":  cmp.Or(s.get("OTEL_EXPORTER_OTLP_TRACES_CERTIFICATE"), s.get("OTEL_EXPORTER_OTLP_CERTIFICATE")),
		"traceSampler":     s.get("OTEL_TRACES_SAMPLER"),
		"traceSamplerArg":  s.get("OTEL_TRACES_SAMPLER_ARG"),

		"Pings.ReadIdleTimeout": s.get("HTTP2_READ_IDLE_TIMEOUT_SECONDS"),
		"Pings.PingTimeout":     s.get("HTTP2_PING_TIMEOUT_SECONDS"),
		"NoStreamingLists":      noStreaming,
		"ConcurrentDecoding":    s.get("KUBE_FEATURE_WatchListClientConcurrentDecoding"),
	}
	w["process"] = fields{
		// They stop in the reverse order.
		"tasks": when(traces, "traces,") + "events,driver,caches," + when(publishes, "capacity objects,") +
			when(hasPeers, "peers,") + when(labelsPVs, "PV labels,") + when(cleansUp, "node cleanup,") + "cache check," +
			when(elected, "leader election,") + when(!elected, "controllers,") + "runtime",
		"collector": s.get("--otlp-endpoint"),
	}
	w["clients"] = fields{
		"user agent":  "csi-provisioner/" + simulatedVersion,
		"Core limits": wantedLimits(s, "--kube-api", cluster.CentralLimits.Provisioning, cluster.FleetLimits.Provisioning),
		"Capacity limits": cmp.Or(
			when(publishes, wantedLimits(s, "--kube-api-capacity", cluster.CentralLimits.Capacity, cluster.FleetLimits.Capacity)),
			"1 QPS, burst 5"),
		"traced":                when(traces, yes),
		"operations connection": when(!onNode, yes),
	}
	w["events"] = fields{
		"client":        "Events client",
		"of the driver": driverEvents,
		"of its own":    ownEvents,
		"drop repeated": when(s.has("--quiet-events"), "provisioner.Controller.Progress"),
	}
	w["driver"] = fields{
		"Address":          s.get("--csi-address"),
		"Timeout":          s.get("--timeout"),
		"Timeouts.Create":  s.get("--create-timeout"),
		"Timeouts.Restore": s.get("--restore-timeout"),
		"Timeouts.Clone":   s.get("--clone-timeout"),
		"Timeouts.Delete":  s.get("--delete-timeout"),
		"AwayLimit":        awayLimit,
		"MayGiveUp":        when(elected, closure),
		"MayCall":          when(elected, closure),
		"AwaitCall":        when(elected, closure),
		"Migrated":         "options.migrated",
		"Node":             when(onNode, yes),
		"Metrics":          "driver.Metrics",
		"Intercept":        when(traces, "trace.Tracer.Intercept"),
	}
	w["settings"] = fields{
		"Driver":   driver,
		"InTree":   when(s.has(inTreeDriver), inTreePlugin),
		"Identity": "TIME-RANDOM-" + driver + when(onNode, "-"+node),

		"Capabilities.ControllerService":     s.get("service CONTROLLER_SERVICE"),
		"Capabilities.Topology":              when(topology, yes),
		"Capabilities.CreateDeleteVolume":    s.get("rpc CREATE_DELETE_VOLUME"),
		"Capabilities.Snapshot":              s.get("rpc CREATE_DELETE_SNAPSHOT"),
		"Capabilities.Clone":                 s.get("rpc CLONE_VOLUME"),
		"Capabilities.Modify":                s.get("rpc MODIFY_VOLUME"),
		"Capabilities.PublishUnpublish":      s.get("rpc PUBLISH_UNPUBLISH_VOLUME"),
		"Capabilities.SingleNodeMultiWriter": s.get("rpc SINGLE_NODE_MULTI_WRITER"),

		"VolumeNamePrefix":             s.get("--volume-name-prefix"),
		"VolumeNameUUIDLength":         cmp.Or(when(!s.has("--volume-name-template"), s.get("--volume-name-uuid-length")), "-1"),
		"VolumeNameTemplate.Text":      s.get("--volume-name-template"),
		"VolumeNameTemplate.MaxLength": s.get("--volume-name-max-length"),
		"DefaultFSType":                s.get("--default-fstype"),
		"ExtraCreateMetadata":          s.get("--extra-create-metadata"),
		"CreateMetadata.Annotations":   s.get("--create-metadata-annotations"),
		"CreateMetadata.Labels":        s.get("--create-metadata-labels"),
		"CopyToPV.Annotations":         s.get("--pv-copy-annotations"),
		"CopyToPV.Labels":              s.get("--pv-copy-labels"),
		"PublishReadonly":              s.get("--controller-publish-readonly"),
		"PreventModeConversion":        s.get("--prevent-volume-mode-conversion"),
		"GrowToSourceSize":             s.get("--grow-to-source-size"),
		"CrossNamespace":               when(hasGrants, yes),
		"StrictTopology":               s.get("--strict-topology"),
		"ImmediateTopology":            s.get("--immediate-topology"),
		"KeepNodeTopology":             s.get("--keep-node-topology"),
		"TopologyOptional":             s.get("--topology-optional"),
		"DeleteDelay":                  s.get("--delete-delay"),
		"DeletionSecretNamespaces":     s.get("--deletion-secret-namespaces"),
	}
	// Package caches tests each field of their configuration.
	w["informers"] = fields{
		"awaited": "persistentvolumeclaims,persistentvolumes,storageclasses.storage.k8s.io" +
			when(attaches || !onNode, ",volumeattachments.storage.k8s.io") +
			when(hasGrants, ",referencegrants.gateway.networking.k8s.io") +
			when(indexesAll, ",nodes and csinodes.storage.k8s.io"),
		"attachments are optional": when(!attaches && !onNode, yes),
		"never a standby":          when(!elected, yes),
		"start from watch cache":   when(elected, yes),
		"have caught up":           yes,
		"only this node":           when(onNode, yes),
		"PVs by claim":             "cluster.index",
	}
	w["reader"] = fields{
		"Client":           "Core client",
		"DeletionClient":   "Deletion client",
		"BeforeSaveClient": "BeforeSave client",
		"Snapshots":        "Snapshot client",
		"Cache":            "cluster.Informers",
		"Scope":            when(onNode, "nodecache.Scope"),
		"Clock":            "the clock of the clients",
		"Settings":         "the settings",
		"Topologies":       when(topology, "topologyinformer.Index"),
		"Translator":       translator,
		"Secrets":          when(s.has("--secret-cache-ttl"), "secretcache.Cache"),
		"Secrets.ttl":      s.get("--secret-cache-ttl"),
		"Secrets.maxSize":  when(s.has("--secret-cache-ttl"), s.get("--secret-cache-max-entries")),
		"VACEnabled":       closure,
		"VACEnabled()":     s.get("gate VolumeAttributesClass"),
		"Node":             node,
		"NodeTopology":     nodeTopology,
	}

	sharedParts := fields{
		"Reader":       "lookup.Reader",
		"Events":       "events.Recorder",
		"Background":   "Background client",
		"PVAccess":     "cluster.Access",
		"Finalizers":   "cluster.PVFinalizers",
		"Locks":        "loop.Locks",
		"Deletions":    "deletions.Tracker",
		"RetryStart":   retryStart,
		"RetryMax":     retryMax,
		"Observer":     when(publishes, "capacity.Controller") + when(!publishes, "app.noCapacity"),
		"Tracer":       when(traces, "trace.Tracer"),
		"WithMigrated": "driver.WithMigrated",
	}
	w["provisioner"] = fields{
		"Gate":          "app.builder.gate",
		"Informers":     "cluster.Informers",
		"Driver":        "driver.Driver",
		"LeaseEvents":   driverEvents,
		"Pod":           pod,
		"Operations":    "operations.Config",
		"History":       "history.Inquirer",
		"SnapshotPolls": "SnapshotPolls client",
		"Ownership":     when(onNode, "nodedeployment.Ownership"),
		"Labeler":       when(labelsPVs, "nodelabel.Labeler"),
		"MayCall":       "app.builder.mayCall",
		"CreateTimeout": "driver.Driver.CreateTimeout",
		"Workers":       cmp.Or(s.get("--create-threads"), s.get("--worker-threads")),
		"MaxPerSource":  s.get("--max-creates-per-source"),
	}
	w["deleter"] = fields{
		"Gate":        closure,
		"Informers":   "cluster.Informers",
		"Driver":      "driver.Driver",
		"Provisioner": "provisioner.Controller",
		"Workers":     cmp.Or(s.get("--delete-threads"), s.get("--worker-threads")),
		"Pod":         pod,
	}
	maps.Copy(w["provisioner"], sharedParts)
	maps.Copy(w["deleter"], sharedParts)
	w["provisioner and deleter"] = fields{
		"share Locks":       yes,
		"share Deletions":   yes,
		"Deletions.Timeout": cmp.Or(s.get("--delete-timeout"), s.get("--timeout")),
	}
	w["operations"] = fields{
		"Leases": "Operations client in " + leaseNamespace,
		// The wrapper tells users about the flag if the pod's namespace is missing.
		"Leases are wrapped":     when(!s.has("--leader-election-namespace"), yes),
		"LeaseName":              lease,
		"Driver":                 driver,
		"Node":                   node,
		"Identity":               holderIdentity,
		"Exclusive":              when(elected, yes),
		"ForeignLeaderSince":     closure,
		"SamePod":                "process.SimulatedHolder.Replaces",
		"Versions":               "cluster.Informers.Versions",
		"ReadOnly":               when(!s.has("--operation-leases"), yes),
		"SharesElectionPriority": unset, // See TestKubeconfigReachesTheClients.
		"KeepsConnection":        when(!onNode, yes),
		"Labels":                 s.get("--leader-election-labels"),
		"Listener":               "provisioner.operationListener",
	}
	w["driveraway"] = fields{
		"Driver":   driver,
		"Away":     "driver.Driver.Away",
		"Waiting":  "provisioner.Controller.Waiting",
		"Recorder": driverEvents,
		"Pod":      pod,
		"Limit":    cmp.Or(awayLimit, "30s"),
	}
	w["settingwatch"] = fields{
		"Settings": "the settings",
		"Cache":    "cluster.Informers",
		"Recorder": ownEvents,
		"Node":     node,
		"Spread":   spread,
	}

	if clones {
		w["cloneprotect"] = fields{
			"Claims":      "cluster.Informers",
			"Client":      "Core client",
			"Driver":      driver,
			"PV":          "cluster.Informers.PV",
			"Outstanding": "provisioner.Controller",
			"Grants":      grants,
			"Threads":     s.get("--cloning-protection-threads"),
			"RetryStart":  retryStart,
			"RetryMax":    retryMax,
			"Spread":      spread,
		}
	}
	if sweeps {
		w["snapshotprotect"] = fields{
			"Claims":    "cluster.Informers",
			"Client":    "Core client",
			"Snapshots": "Snapshot client",
			"Discovery": "Core client",
			"Driver":    driver,
			"Grants":    grants,
			"Interval":  s.get("--snapshot-orphan-sweep-interval"),
			"Spread":    spread,
		}
	}
	if indexesAll {
		w["topology of all nodes"] = fields{
			"Driver":           driver,
			"Client":           "Core client",
			"Metadata":         "Metadata client",
			"NoStreamingLists": noStreaming,
		}
	}
	if onNode && (topology || publishes) {
		w["topology of this node"] = fields{
			"node":    node,
			"segment": nodeTopology,
			"client":  "Metadata client",
		}
	}
	if publishes {
		owner := "the owner at level " + s.get("--capacity-ownerref-level")
		w["capacity"] = fields{
			"Driver":                   "driver.Driver",
			"Segments":                 "topologyinformer.Index",
			"Classes":                  "cluster.Informers",
			"Objects":                  "capacity.Objects",
			"Owner":                    owner,
			"FindOwner":                closure,
			"FindOwner()":              owner,
			"PollInterval":             s.get("--capacity-poll-interval"),
			"Threads":                  s.get("--capacity-threads"),
			"ForImmediateBinding":      s.get("--capacity-for-immediate-binding"),
			"RespectAllowedTopologies": s.get("--capacity-respect-allowed-topologies"),
			"TopologyOptional":         when(s.has("--topology-optional") || !topology, yes),
			"RetryStart":               retryStart,
			"RetryMax":                 retryMax,
			"Gate":                     "app.builder.gate",
			"Metrics":                  "capacity.Metrics",
			"Recorder":                 ownEvents,
		}
		w["capacity objects"] = fields{
			"Client":           "Capacity client",
			"DriverName":       driver,
			"ManagedBy":        "external-provisioner" + when(onNode, "-"+node),
			"Namespace":        s.get("NAMESPACE"),
			"NoStreamingLists": noStreaming,
		}
	}

	anyLease := fields{
		"Leases":    "Lease client",
		"Namespace": leaseNamespace,
		"Identity":  holderIdentity,
		"Replaces":  "process.SimulatedHolder.Replaces",
		"Labels":    s.get("--leader-election-labels"),
	}
	if elected {
		w["election"] = fields{
			"Lock":          driver,
			"LeaseDuration": s.get("--leader-election-lease-duration"),
			"RenewDeadline": s.get("--leader-election-renew-deadline"),
			"RetryPeriod":   s.get("--leader-election-retry-period"),
			"DrainTimeout":  s.get("--shutdown-drain-timeout"),
			"Annotations":   when(!s.has("service VOLUME_ACCESSIBILITY_CONSTRAINTS"), wellknown.AnnNoTopology+":"+holderIdentity),
			"Gate":          "driver.Driver.Gate",
			"Spread":        unset,
			"Events":        "quiet events of " + driver + "/" + holderPod,
		}
		maps.Copy(w["election"], anyLease)
	}
	if cleansUp {
		w["election of the node cleanup"] = fields{
			"Lock":          lease + "-cleanup",
			"LeaseDuration": "1m0s",
			"RenewDeadline": "45s",
			"RetryPeriod":   "15s",
			"DrainTimeout":  "10s",
			"Annotations":   unset,
			"Gate":          unset,
			"Spread":        "15s",
			"Events":        "quiet events of " + lease + "-cleanup/" + holderPod,
		}
		maps.Copy(w["election of the node cleanup"], anyLease)
	}

	if onNode {
		w["scope of the caches"] = fields{
			"Settings":   "the settings",
			"Translator": translator,
			"Node":       node,
			"Topology":   nodeTopology,
		}
		w["ownership"] = fields{
			"Reader":           "lookup.Reader",
			"Events":           "events.Recorder",
			"Contention":       "nodedeployment.Contention",
			"Peers":            when(hasPeers, "cluster.DriverNodes"),
			"driver of Peers":  when(hasPeers, driver),
			"Driver":           "driver.Driver",
			"ImmediateBinding": when(hasPeers, yes),
			"RetryStart":       retryStart,
			"RetryMax":         retryMax,
		}
		w["contention"] = fields{
			"Base":   s.get("--node-deployment-base-delay"),
			"Max":    s.get("--node-deployment-max-delay"),
			"Random": "math/rand/v2.Float64",
		}
	}
	return w
}

// wantedLimits returns the rate limits for the two flags with that prefix.
func wantedLimits(s setup, prefix string, central, fleet cluster.Limits) string {
	qps := s.get(prefix + "-qps")
	burst := s.get(prefix + "-burst")
	defaults := central
	if s.has("--node-deployment") || qps != unset || burst != unset {
		defaults = fleet
	}
	return cmp.Or(qps, fmt.Sprint(defaults.QPS)) + " QPS, burst " + cmp.Or(burst, fmt.Sprint(defaults.Burst))
}

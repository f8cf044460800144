package options

import (
	"cmp"
	"os"
	"runtime"
	"strconv"

	"k8s.io/client-go/util/homedir"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/process"
)

// Environment is the configuration that does not come from flags: environment variables, the hostname
// and the pod's service account. Use ReadEnvironment to get one.
type Environment struct {
	Kubeconfig   string // KUBECONFIG
	NodeName     string // NODE_NAME
	Namespace    string // NAMESPACE
	PodName      string // POD_NAME
	PodNamespace string // POD_NAMESPACE
	GOMAXPROCS   string
	GOGC         string
	GOMEMLIMIT   string
	Home         string // HOME, or on Windows the directory that kubectl uses in its place
	InCluster    bool   // KUBERNETES_SERVICE_HOST is set
	Hostname     string

	// AccountNamespace is the namespace of the service account.
	AccountNamespace string
	// AccountPod is the pod to which the service account's token is bound.
	AccountPod process.Pod

	// Pings holds HTTP2_READ_IDLE_TIMEOUT_SECONDS and HTTP2_PING_TIMEOUT_SECONDS.
	Pings cluster.Pings
	// NoStreamingLists means that KUBE_FEATURE_WatchListClient is false. client-go has locked that
	// feature gate, but some proxies still need it turned off.
	NoStreamingLists bool
	// ConcurrentDecoding is the value of KUBE_FEATURE_WatchListClientConcurrentDecoding.
	ConcurrentDecoding string

	// Only tracing uses these standard variables. The sidecar interprets them, and doesn't leave that
	// to the OpenTelemetry SDK.
	otlpHeaders     string // OTEL_EXPORTER_OTLP_TRACES_HEADERS, else OTEL_EXPORTER_OTLP_HEADERS
	otlpCertificate string // OTEL_EXPORTER_OTLP_TRACES_CERTIFICATE, else OTEL_EXPORTER_OTLP_CERTIFICATE
	traceSampler    string // OTEL_TRACES_SAMPLER
	traceSamplerArg string // OTEL_TRACES_SAMPLER_ARG
}

// ReadEnvironment reads environment variables with getenv, which is normally os.Getenv, and the
// service account's files from accountDir, which is normally process.ServiceAccountDir.
func ReadEnvironment(getenv func(string) string, accountDir string) Environment {
	env := Environment{
		Kubeconfig:   getenv("KUBECONFIG"),
		NodeName:     getenv("NODE_NAME"),
		Namespace:    getenv("NAMESPACE"),
		PodName:      getenv("POD_NAME"),
		PodNamespace: getenv("POD_NAMESPACE"),
		GOMAXPROCS:   getenv("GOMAXPROCS"),
		GOGC:         getenv("GOGC"),
		GOMEMLIMIT:   getenv("GOMEMLIMIT"),
		Home:         getenv("HOME"),
		InCluster:    getenv("KUBERNETES_SERVICE_HOST") != "",

		Pings: cluster.Pings{
			ReadIdleTimeout: getenv("HTTP2_READ_IDLE_TIMEOUT_SECONDS"),
			PingTimeout:     getenv("HTTP2_PING_TIMEOUT_SECONDS"),
		},
		NoStreamingLists:   isFalse(getenv("KUBE_FEATURE_WatchListClient")),
		ConcurrentDecoding: getenv("KUBE_FEATURE_WatchListClientConcurrentDecoding"),

		otlpHeaders:     cmp.Or(getenv("OTEL_EXPORTER_OTLP_TRACES_HEADERS"), getenv("OTEL_EXPORTER_OTLP_HEADERS")),
		otlpCertificate: cmp.Or(getenv("OTEL_EXPORTER_OTLP_TRACES_CERTIFICATE"), getenv("OTEL_EXPORTER_OTLP_CERTIFICATE")),
		traceSampler:    getenv("OTEL_TRACES_SAMPLER"),
		traceSamplerArg: getenv("OTEL_TRACES_SAMPLER_ARG"),
	}
	if runtime.GOOS == "windows" {
		// Windows rarely sets HOME, so kubectl looks for its kubeconfig in several directories.
		env.Home = homedir.HomeDir()
	}

	env.Hostname, _ = os.Hostname() // After an error, the hostname stays empty.
	env.AccountNamespace, env.AccountPod = process.ReadServiceAccount(accountDir)
	return env
}

// isFalse reads the value of a feature gate's variable as client-go does, which ignores an invalid one.
func isFalse(text string) bool {
	enabled, err := strconv.ParseBool(text)
	return err == nil && !enabled
}

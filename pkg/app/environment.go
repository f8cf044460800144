package app

import (
	"cmp"
	"os"

	"github.com/csi-sidecars/external-provisioner/pkg/process"
)

// Environment is the configuration outside of the command line. ReadEnvironment returns it.
type Environment struct {
	kubeconfig   string // KUBECONFIG
	nodeName     string // NODE_NAME
	namespace    string // NAMESPACE
	podName      string // POD_NAME
	podNamespace string // POD_NAMESPACE
	maxProcs     string // GOMAXPROCS
	gc           string // GOGC
	memLimit     string // GOMEMLIMIT
	home         string // HOME
	inCluster    bool   // KUBERNETES_SERVICE_HOST is set
	hostname     string
	// Of the service account: its namespace and the pod that its token is bound to.
	accountNamespace string
	accountPod       process.Pod
	// Standard variables of OpenTelemetry that its SDK does not read itself. They are not used without traces.
	otlpHeaders     string // OTEL_EXPORTER_OTLP_TRACES_HEADERS, else OTEL_EXPORTER_OTLP_HEADERS
	otlpCertificate string // OTEL_EXPORTER_OTLP_TRACES_CERTIFICATE, else OTEL_EXPORTER_OTLP_CERTIFICATE
	traceSampler    string // OTEL_TRACES_SAMPLER
	traceSamplerArg string // OTEL_TRACES_SAMPLER_ARG
}

// ReadEnvironment reads variables by getenv, normally os.Getenv, and the files of the service account from accountDir,
// normally process.ServiceAccountDir.
func ReadEnvironment(getenv func(string) string, accountDir string) Environment {
	env := Environment{
		kubeconfig:   getenv("KUBECONFIG"),
		nodeName:     getenv("NODE_NAME"),
		namespace:    getenv("NAMESPACE"),
		podName:      getenv("POD_NAME"),
		podNamespace: getenv("POD_NAMESPACE"),
		maxProcs:     getenv("GOMAXPROCS"),
		gc:           getenv("GOGC"),
		memLimit:     getenv("GOMEMLIMIT"),
		home:         getenv("HOME"),
		inCluster:    getenv("KUBERNETES_SERVICE_HOST") != "",

		otlpHeaders:     cmp.Or(getenv("OTEL_EXPORTER_OTLP_TRACES_HEADERS"), getenv("OTEL_EXPORTER_OTLP_HEADERS")),
		otlpCertificate: cmp.Or(getenv("OTEL_EXPORTER_OTLP_TRACES_CERTIFICATE"), getenv("OTEL_EXPORTER_OTLP_CERTIFICATE")),
		traceSampler:    getenv("OTEL_TRACES_SAMPLER"),
		traceSamplerArg: getenv("OTEL_TRACES_SAMPLER_ARG"),
	}
	env.hostname, _ = os.Hostname() // may be empty
	env.accountNamespace, env.accountPod = process.ReadServiceAccount(accountDir)
	return env
}

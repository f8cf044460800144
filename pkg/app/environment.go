package app

import (
	"cmp"
	"math"
	"os"
	"path/filepath"
	"strconv"
	"strings"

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
	// containerMemory is the container's memory limit in bytes; 0 for none.
	containerMemory int64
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

		containerMemory: readMemoryLimit(cgroupRoot),
	}
	env.hostname, _ = os.Hostname() // may be empty
	env.accountNamespace, env.accountPod = process.ReadServiceAccount(accountDir)
	return env
}

// cgroupRoot has the limits of the container.
const cgroupRoot = "/sys/fs/cgroup"

// readMemoryLimit returns the memory limit of the container in bytes, of cgroup version 2 or 1; 0 for none.
func readMemoryLimit(root string) int64 {
	for _, file := range []string{"memory.max", filepath.Join("memory", "memory.limit_in_bytes")} {
		text, err := os.ReadFile(filepath.Join(root, file)) //nolint:gosec // a constant but in tests
		if err != nil {
			continue
		}
		limit, err := strconv.ParseInt(strings.TrimSpace(string(text)), 10, 64)
		// Version 2 says "max", version 1 a number that no machine has.
		if err != nil || limit <= 0 || limit > math.MaxInt64/2 {
			return 0
		}
		return limit
	}
	return 0
}

package cluster

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	_ "k8s.io/client-go/plugin/pkg/client/auth" // auth-provider in a kubeconfig, as in kubectl
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/host"
)

// Address locates the API server. The zero value means the in-cluster configuration.
type Address struct {
	// Kubeconfigs are the paths of kubeconfigs in order of precedence. They are merged as in kubectl.
	Kubeconfigs []string
	// Master is the URL of the server (--master). It overrides the one in the kubeconfig.
	Master string
	// Context is the kubeconfig context to use. It defaults to the current context.
	Context string
	// As is the user to impersonate, if any.
	As string
}

// RESTConfig returns the client configuration. It uses the kubeconfig if there is one, otherwise
// Master alone, and otherwise the pod's service account. It reads files, but sends no request.
// NewClients sets the rate limits and the user agent on copies of the result.
func RESTConfig(ctx context.Context, from Address) (*rest.Config, error) {
	if simulation := host.Simulated(ctx); simulation != nil { // Tests can simulate the API server.
		return &rest.Config{Host: "http://simulation.invalid", Transport: simulation.API}, nil
	}

	kubeconfig, path := from.kubeconfig(ctx)
	if path == "" && from.Context != "" {
		return nil, fmt.Errorf("context %q: there is no kubeconfig, set --kubeconfig", from.Context)
	}
	if path == "" && from.Master == "" {
		config, err := rest.InClusterConfig()
		if err != nil {
			return nil, fmt.Errorf("in-cluster configuration (no --kubeconfig, --master or KUBECONFIG is set): %w", err)
		}
		config.Impersonate.UserName = from.As
		return config, nil
	}

	config, err := kubeconfig.ClientConfig()
	switch {
	case err == nil:
		return config, nil
	case path == "":
		return nil, fmt.Errorf("configuration from --master %q: %w", from.Master, err)
	case clientcmd.IsEmptyConfig(err):
		return nil, fmt.Errorf("kubeconfig %q: it does not exist or is empty: %w", path, err)
	}
	return nil, fmt.Errorf("kubeconfig %q: %w", path, err)
}

// Namespace returns the namespace of the kubeconfig's context, or "default" if that has none or
// there is no kubeconfig. It reads files, but sends no request.
func Namespace(ctx context.Context, from Address) (string, error) {
	kubeconfig, path := from.kubeconfig(ctx)
	if path == "" {
		return metav1.NamespaceDefault, nil
	}
	namespace, _, err := kubeconfig.Namespace()
	if err != nil {
		return "", fmt.Errorf("kubeconfig %q: %w", path, err)
	}
	return namespace, nil
}

// kubeconfig returns the kubeconfig with the overrides from the Address. The second result joins the
// paths of the files, and is empty if there is no kubeconfig.
func (a Address) kubeconfig(ctx context.Context) (clientcmd.ClientConfig, string) {
	rules := &clientcmd.ClientConfigLoadingRules{
		Precedence:       a.Kubeconfigs,
		WarnIfAllMissing: true,
		Warner: func(err error) {
			klog.FromContext(ctx).Info("Kubeconfig is not complete", "reason", err.Error())
		},
	}
	if len(a.Kubeconfigs) == 1 {
		rules.ExplicitPath = a.Kubeconfigs[0] // This makes a missing file an error.
	}
	return clientcmd.NewNonInteractiveDeferredLoadingClientConfig(rules, &clientcmd.ConfigOverrides{
		CurrentContext: a.Context,
		ClusterInfo:    clientcmdapi.Cluster{Server: a.Master},
		AuthInfo:       clientcmdapi.AuthInfo{Impersonate: a.As},
	}), strings.Join(a.Kubeconfigs, string(filepath.ListSeparator))
}

// Limits are the rate limits of one client.
type Limits struct {
	// QPS is the number of requests per second, at most MaxQPS. Zero means client-go's default of 5,
	// and a negative value means no limit.
	QPS float32
	// Burst is the size of the token bucket; it must be above zero unless QPS is negative.
	Burst int
}

// Validate returns an error if the limits are invalid. The zero value is valid: it means a default.
func (l Limits) Validate() error {
	switch {
	case l.QPS != l.QPS || l.QPS > MaxQPS || l.QPS < -MaxQPS: //nolint:gocritic // Only NaN differs from itself.
		return fmt.Errorf("the rate must be a number from %.0f to %.0f, got %v", -MaxQPS, MaxQPS, l.QPS)
	case l.QPS >= 0 && l.Burst <= 0 && l != (Limits{}):
		return fmt.Errorf("the burst must be above zero unless the rate is negative, got %d", l.Burst)
	}
	return nil
}

// DefaultLimits are the defaults of the rate limit flags.
type DefaultLimits struct {
	// Provisioning is for --kube-api-qps and --kube-api-burst.
	Provisioning Limits
	// Capacity is for --kube-api-capacity-qps and --kube-api-capacity-burst.
	Capacity Limits
}

var (
	// CentralLimits are for a single instance that serves the whole cluster. API Priority and Fairness
	// protects the API server, because the clients slow down when it responds with 429.
	CentralLimits = DefaultLimits{Provisioning: Limits{QPS: 50, Burst: 100}, Capacity: Limits{QPS: 10, Burst: 20}}
	// FleetLimits are for --node-deployment, where each node runs an instance and their requests add up.
	FleetLimits = DefaultLimits{Provisioning: Limits{QPS: 5, Burst: 10}, Capacity: Limits{QPS: 1, Burst: 5}}
)

// MaxQPS is the highest valid rate.
const MaxQPS = 1e9

package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"reflect"
	"regexp"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	_ "k8s.io/client-go/plugin/pkg/client/auth" // auth-provider in a kubeconfig, as in kubectl
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/process"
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
	// Overrides has kubectl's other connection flags, such as --server and --token.
	Overrides clientcmd.ConfigOverrides
	// KubeconfigIsOptional means that it is no error if the only kubeconfig doesn't exist.
	KubeconfigIsOptional bool
}

// RESTConfig returns the client configuration. It uses the kubeconfig if there is one, otherwise
// the server's URL alone, and otherwise the pod's service account. It reads files, but sends no request.
// NewClients sets the rate limits and the user agent on copies of the result.
func RESTConfig(ctx context.Context, from Address) (*rest.Config, error) {
	if simulation := process.Simulated(ctx); simulation != nil { // Tests can simulate the API server.
		return &rest.Config{Host: "http://simulation.invalid", Transport: simulation.API}, nil
	}

	kubeconfig, path := from.kubeconfig(ctx)
	if path == "" && from.Context != "" {
		return nil, fmt.Errorf("context %q: there is no kubeconfig, set --kubeconfig", from.Context)
	}
	if path == "" && from.server() == "" {
		if !reflect.ValueOf(from.Overrides).IsZero() {
			// The in-cluster configuration would ignore the flags, and act as the service account.
			return nil, errors.New("there is no kubeconfig for the connection flags: set --kubeconfig or --server")
		}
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
		moveCredentialsOutOfURL(config)
		return config, nil
	case path == "":
		return nil, fmt.Errorf("configuration for the server %q: %w", WithoutCredentials(from.server()), err)
	case clientcmd.IsEmptyConfig(err):
		return nil, fmt.Errorf("kubeconfig %q: it does not exist or is empty: %w", path, err)
	}
	return nil, fmt.Errorf("kubeconfig %q: %w", path, err)
}

// moveCredentialsOutOfURL turns a user and password in the server's URL into basic authentication,
// because client-go logs the URL. The requests stay the same: net/http would send these in place of a token.
func moveCredentialsOutOfURL(config *rest.Config) {
	server, _, err := rest.DefaultServerUrlFor(config)
	if err != nil || server.User.Username() == "" {
		return // NewClients reports an invalid URL.
	}
	config.Host = WithoutCredentials(config.Host)
	config.Username = server.User.Username()
	config.Password, _ = server.User.Password()
	config.BearerToken, config.BearerTokenFile = "", ""
}

// urlSecrets matches the parts of a URL that can hold a password or a token: the user information
// and the query. Its group is the scheme before the user information, which is to be kept.
var urlSecrets = regexp.MustCompile(`^(\w+://)?[^/?]*@|\?.*`)

// WithoutCredentials returns the URL of a server or a proxy in a form that may be printed. It leads to
// the same place, because client-go doesn't send the query.
func WithoutCredentials(url string) string {
	return urlSecrets.ReplaceAllString(url, "$1")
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
	if len(a.Kubeconfigs) == 1 && !a.KubeconfigIsOptional {
		rules.ExplicitPath = a.Kubeconfigs[0] // This makes a missing file an error.
	}
	overrides := a.Overrides
	overrides.CurrentContext = a.Context
	overrides.ClusterInfo.Server = a.server()
	overrides.AuthInfo.Impersonate = a.As
	return clientcmd.NewNonInteractiveDeferredLoadingClientConfig(rules, &overrides),
		strings.Join(a.Kubeconfigs, string(filepath.ListSeparator))
}

// server returns the URL from --master or --server, if there is one.
func (a Address) server() string { return cmp.Or(a.Master, a.Overrides.ClusterInfo.Server) }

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

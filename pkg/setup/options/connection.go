package options

import (
	"errors"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/pflag"
	cliflag "k8s.io/component-base/cli/flag"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/driver"
)

// Connection holds the flags for the connections to the CSI driver and the API server, and general
// ones such as --feature-gates. app.ConnectionOptions documents the fields.
type Connection struct {
	CSIAddress   string
	Kubeconfig   string
	Master       string
	Limits       cluster.Limits
	FeatureGates map[string]bool

	SecretCacheTTL        time.Duration
	SecretCacheMaxEntries int

	ShowVersion bool
	SetMaxProcs bool
	AsKubectl   bool
	Context     string
	As          string
}

func (*Connection) title() string { return "Connection and general" }

func (c *Connection) addFlags(fs *pflag.FlagSet) {
	limits := cluster.CentralLimits.Provisioning
	fs.StringVar(&c.CSIAddress, "csi-address", "/run/csi/socket",
		"Socket of the CSI driver, as an absolute path with an optional unix:// prefix.")
	fs.StringVar(&c.Kubeconfig, "kubeconfig", "",
		"Path of a kubeconfig `file`, needed only outside a cluster. The KUBECONFIG environment variable takes precedence.")
	fs.StringVar(&c.Master, "master", "",
		"`URL` of the API server. Overrides the server in the kubeconfig, if there is one.")
	fs.Float32Var(&c.Limits.QPS, "kube-api-qps", limits.QPS,
		"Maximum requests per second that each provisioning client sends to the API server. Defaults to 5 with --node-deployment, "+
			"or if only --kube-api-burst is set. 0 means 5, and a negative value means no limit.")
	fs.IntVar(&c.Limits.Burst, "kube-api-burst", limits.Burst,
		"Burst for --kube-api-qps; must be positive. Defaults to 10 with --node-deployment, or if only --kube-api-qps is set.")
	fs.DurationVar(&c.SecretCacheTTL, "secret-cache-ttl", 0,
		"How long a provisioner Secret is reused for CreateVolume and DeleteVolume before it is read again. 0 disables the cache.")
	fs.IntVar(&c.SecretCacheMaxEntries, "secret-cache-max-entries", 128,
		"Maximum number of cached Secrets; must be positive with --secret-cache-ttl. The least recently used one is dropped first.")

	fs.BoolVar(&c.ShowVersion, "version", false, "Print the version and exit.")
	fs.BoolFunc("automaxprocs",
		"Set GOMAXPROCS from the CPU limit of the container and log it. The environment variable GOMAXPROCS takes precedence. Without either, "+
			"one processor is used after startup, which is enough for hundreds of volumes per second.",
		func(text string) (err error) {
			// Some manifests write "--automaxprocs=" with an empty value, which means true. So
			// turn the option on first, and then parse the value if there is one.
			if c.SetMaxProcs = true; text != "" {
				if c.SetMaxProcs, err = strconv.ParseBool(text); err != nil {
					return errors.New("want true or false")
				}
			}
			return nil
		})
	fs.Var(cliflag.NewMapStringBool(&c.FeatureGates), "feature-gates",
		"Feature gates to set, as `Name=true|false,...`; may be repeated. The gates are:\n"+strings.Join(GatesHelp(), "\n"))
}

func (c *Connection) validate(env Environment, f *Findings) {
	if err := driver.CheckAddress(c.CSIAddress); err != nil {
		f.Errorf("--csi-address: %w", err)
	}
	f.warnIf(env.Kubeconfig != "" && c.Kubeconfig != "" && !c.AsKubectl,
		"the environment variable KUBECONFIG (%s) overrides --kubeconfig (%s)", env.Kubeconfig, c.Kubeconfig)

	f.notNegative("secret-cache-ttl", c.SecretCacheTTL)
	if c.SecretCacheTTL > 0 && c.SecretCacheMaxEntries < 1 {
		f.Errorf("--secret-cache-max-entries must be at least 1, got %d: to disable the cache, set --secret-cache-ttl=0",
			c.SecretCacheMaxEntries)
	}

	gates, notes, err := ResolveGates(c.FeatureGates)
	f.addErrors("feature-gates", err)
	f.Warnings = append(f.Warnings, notes...)
	f.warnIf(gates.ReleaseLeaderElectionOnExit,
		"feature gate ReleaseLeaderElectionOnExit has no effect: the lease is always released on a clean shutdown")
}

package query

import (
	"github.com/spf13/pflag"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/csi-sidecars/external-provisioner/pkg/setup/options"
)

// This file has the flags with which a command selects a cluster and a user, as kubectl does.
// --kubeconfig and --master are flags of the sidecar, and so are defined in package options.

// ConnectionAnnotation marks these flags, so that the help can list them apart from a command's own.
const ConnectionAnnotation = "connection"

// addConnectionFlags adds kubectl's connection flags.
func (o *Base) addConnectionFlags() {
	// client-go skips a flag without a name. --namespace has a different meaning in each command, and the
	// other four are defined below.
	names := clientcmd.RecommendedConfigOverrideFlags("")
	names.ContextOverrideFlags.Namespace.LongName = ""
	names.CurrentContext.LongName = ""
	names.AuthOverrideFlags.Impersonate.LongName = ""
	names.AuthOverrideFlags.ImpersonateGroups.LongName = ""
	names.Timeout.LongName = ""

	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	clientcmd.BindOverrideFlags(&o.Overrides, flags, names)
	flags.VisitAll(func(flag *pflag.Flag) { o.overrideFlags = append(o.overrideFlags, flag) })

	// Unlike client-go's versions, --as, --as-group and --request-timeout also work without a kubeconfig.
	flags.StringVar(&o.Connection.Context, "context", "",
		"`Name` of the kubeconfig context to use. Defaults to the current context.")
	flags.StringVar(&o.Connection.As, "as", "",
		"`User` to impersonate, as in kubectl.")
	flags.StringArrayVar(&o.AsGroups, "as-group", nil,
		"`Group` to impersonate, as in kubectl. May be repeated.")
	flags.Func("request-timeout",
		"Timeout of each request to the API server, as a `duration` or in seconds. Defaults to 0, which means none.",
		o.setRequestTimeout)

	flags.VisitAll(func(flag *pflag.Flag) {
		_ = flags.SetAnnotation(flag.Name, ConnectionAnnotation, []string{"true"}) // The flag exists.
	})
	o.Own.AddFlagSet(flags)
}

// setRequestTimeout parses the value of --request-timeout as kubectl does.
func (o *Base) setRequestTimeout(value string) error {
	var err error
	o.RequestTimeout, err = clientcmd.ParseTimeout(value)
	return err
}

// validateConnection checks the flags that addConnectionFlags has added.
func (o *Base) validateConnection(findings *options.Findings) {
	if o.RequestTimeout < 0 {
		findings.Errorf("--request-timeout must not be negative, got %s", o.RequestTimeout)
	}
	if o.Connection.Master != "" && o.Overrides.ClusterInfo.Server != "" {
		findings.Errorf("specify either --server or --master")
	}
}

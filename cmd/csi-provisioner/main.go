// Command csi-provisioner is a sidecar that dynamically provisions and deletes volumes of a CSI
// driver for PersistentVolumeClaims.
package main

import (
	"os"
	"runtime/debug"

	// This registers the rest_client_* metrics. client-go accepts one such registration in a process,
	// so package app leaves it to the program: a driver that embeds the sidecar may have its own.
	_ "k8s.io/component-base/metrics/prometheus/restclient"

	"github.com/csi-sidecars/external-provisioner/pkg/app"
)

// version is set at link time, with -ldflags "-X main.version=…".
var version string

func main() {
	info, _ := debug.ReadBuildInfo()
	os.Exit(app.Main(buildVersion(version, info)))
}

// buildVersion returns the version that was set at link time, or else the module version that
// `go install` records. info may be nil.
func buildVersion(stamped string, info *debug.BuildInfo) string {
	switch {
	case stamped != "":
		return stamped
	case info == nil, info.Main.Version == "", info.Main.Version == "(devel)":
		return "unknown"
	default:
		return info.Main.Version
	}
}

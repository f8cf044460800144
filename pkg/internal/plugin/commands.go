// Package plugin lists the commands of the kubectl plugin. Its subpackages implement most of them.
package plugin

import (
	"github.com/csi-sidecars/external-provisioner/pkg/audit"
	"github.com/csi-sidecars/external-provisioner/pkg/explain"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/options"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/deleted"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/inflight"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/status"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/query"
	"github.com/csi-sidecars/external-provisioner/pkg/preflight"
)

// Commands returns all commands. Only "undelete" and "operations forget" write to the cluster.
func Commands(o *options.Options) []query.Command {
	return []query.Command{
		status.NewCommand(o),          // status
		explain.NewCommand(o),         // explain
		preflight.NewCommand(o),       // check
		inflight.NewCommand(o),        // operations
		audit.NewCommand(o),           // audit
		deleted.NewListCommand(o),     // deleted
		deleted.NewUndeleteCommand(o), // undelete
	}
}

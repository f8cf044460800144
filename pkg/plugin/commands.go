// Package plugin lists the commands of the kubectl plugin. The packages in commands/
// implement them, and the other subpackages are their helpers.
package plugin

import (
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/commands/audit"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/commands/check"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/commands/deleted"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/commands/explain"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/commands/operations"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/commands/status"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/query"
	"github.com/csi-sidecars/external-provisioner/pkg/setup/options"
)

// Commands returns all commands. Only "undelete" and "operations forget" write to the cluster.
func Commands(o *options.Options) []query.Command {
	return []query.Command{
		status.NewCommand(o),          // status
		explain.NewCommand(o),         // explain
		check.NewCommand(o),           // check
		operations.NewCommand(o),      // operations
		audit.NewCommand(o),           // audit
		deleted.NewListCommand(o),     // deleted
		deleted.NewUndeleteCommand(o), // undelete
	}
}

package check

// This file builds the command line that check suggests when --print-rights or --print-role would
// print permissions that the sidecar lacks.

import (
	"slices"

	rbacv1 "k8s.io/api/rbac/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/delay"
)

// printRightsCommand returns the command line that prints manifests with the missing permissions.
// It returns no command if those manifests would grant nothing that the sidecar lacks, or if the
// workload may not be a real sidecar.
func (c *command) printRightsCommand(settings Settings, facts ClusterFacts) hint.Line {
	if settings.deployed == nil {
		return hint.Line{} // Both flags need a workload.
	}
	if facts.lacksDriverRole() {
		return hint.Line{} // The workload may be a tenant's, and the manifests can open every volume to it.
	}
	classes := classesOf(settings.Driver, facts.Classes)
	manifestsHelp := facts.lacksLeaseRole() || facts.lacksAnyOf(classRules(classes, settings.deleteDelay))
	if !manifestsHelp {
		return hint.Line{}
	}

	line := hint.Spell(hint.PluginName+" check %s/%s -n %s",
		c.workload.Kind.Arg(), c.workload.Name, settings.Sidecar.Namespace)
	if len(classes) > 0 {
		line = line.Add(" --print-rights")
	} else {
		line = line.Add(" --print-role") // --print-rights fails for a driver without classes.
	}

	// Repeat those of the user's flags that affect the manifests.
	if c.container != "" {
		line = line.Add(" -c %s", c.container)
	}
	if settings.Driver != settings.deployed.Driver {
		// The driver wasn't inferred from the cluster, so the user has named it or its socket.
		line = line.AddValue(" --driver=", settings.Driver)
	}
	if c.IsSet("leader-election-namespace") {
		line = line.Add(" --leader-election-namespace=%s", settings.Namespace)
	}
	if settings.deleteDelayOverridden {
		line = line.AddValue(" --delete-delay=", delay.Format(settings.deleteDelay))
	}
	return line
}

// lacksDriverRole reports whether the account is known to be denied the creation of
// PersistentVolumes, which the chart of every driver grants to its sidecar.
func (f ClusterFacts) lacksDriverRole() bool {
	return slices.ContainsFunc(f.Rights, func(rights Rights) bool {
		return slices.Contains(rights.deniedPermissions, locate.CreateVolumes)
	})
}

// describeMissingDriverRole says what it means that the user may not create PersistentVolumes.
func describeMissingDriverRole(user string) string {
	return user + " may not create PersistentVolumes, so it lacks the driver's own role. " +
		"If this workload is the driver's sidecar, restore the RBAC rules of its chart. " +
		"Otherwise grant it nothing: any tenant can create a workload that looks like a sidecar"
}

// lacksLeaseRole reports whether crash safety or leader election fails for lack of a permission
// that the printed Role for Leases grants.
func (f ClusterFacts) lacksLeaseRole() bool {
	for _, rights := range f.Rights {
		isInLeaseManifest := rights.file == "rbac-base.yaml" || rights.file == "rbac-leader-election.yaml"
		isLeaseRole := isInLeaseManifest && rights.kind == kindRole
		affectsVerdict := len(rights.Denied) > 0 && rights.ifDenied.impact != impactWarning
		if isLeaseRole && affectsVerdict {
			return true
		}
	}
	return false
}

// lacksAnyOf reports whether the sidecar was denied a permission of these cluster-wide rules.
func (f ClusterFacts) lacksAnyOf(rules []rbacv1.PolicyRule) bool {
	var unrestricted requiredRole // The zero value covers all namespaces and all objects.
	for _, wanted := range unrestricted.permissions(rules) {
		for _, rights := range f.Rights {
			if slices.Contains(rights.deniedPermissions, wanted) {
				return true
			}
		}
	}
	return false
}

// Package deploy embeds the shipped RBAC manifests, so that `csi-provisioner check` verifies the same permissions.
package deploy

import "embed"

// Rights contains the files kubernetes/rbac-*.yaml and swap/rbac.yaml.
//
//go:embed kubernetes/rbac-*.yaml swap/rbac.yaml
var Rights embed.FS

package explain

import (
	"fmt"
	"regexp"
	"strings"

	"github.com/csi-sidecars/external-provisioner/pkg/plugin/query"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/workload"
)

// This file parses the arguments that name the object to explain.

// apiGroupSuffix matches what kubectl accepts after the name of a kind, as in deployments.v1.apps.
var apiGroupSuffix = regexp.MustCompile(`(\.v1)?\.(apps|batch)?$`)

// unsupportedWorkloadKind matches the built-in kinds that have pods, but that explain doesn't take.
var unsupportedWorkloadKind = regexp.MustCompile(`^(cj|cronjobs?|rs|replicasets?|rc|replicationcontrollers?)$`)

// adviceToNamePod is the advice for a workload of an unsupported kind.
const adviceToNamePod = "name one of its pods instead, as pod/NAME"

// parseArgs sets the object that the arguments name, as NAME, NAMESPACE/NAME, KIND/NAME or
// KIND NAME. An argument such as pod/web is ambiguous, because "pod" may be a namespace. It sets
// both the workload and the PVC, and explainApplication chooses between them.
func (c *command) parseArgs() error {
	arg := strings.Join(c.Args, "/")
	prefix, name, hasPrefix := strings.Cut(arg, "/")
	kind := apiGroupSuffix.ReplaceAllString(strings.ToLower(prefix), "")
	app, isWorkload := parseWorkloadRef(kind, name)

	differsFromNamespaceFlag := c.namespace != "" && c.namespace != prefix
	prefixMayBeNamespace := len(c.Args) == 1 && prefix == kind && !differsFromNamespaceFlag

	switch {
	case isWorkload:
		c.app = app
		c.appNamespace = c.namespace
		if !prefixMayBeNamespace {
			return nil
		}
	case hasPrefix && query.IsKind(kind):
		arg = kind + "/" + name
	case hasPrefix && unsupportedWorkloadKind.MatchString(kind) && !prefixMayBeNamespace:
		return fmt.Errorf("cannot explain %q: %s", arg, adviceToNamePod)
	case len(c.Args) > 1:
		return fmt.Errorf("explain one PVC at a time, not %q", c.Args)
	case hasPrefix && differsFromNamespaceFlag:
		return fmt.Errorf("if %q is a workload, %s; if it is a PVC, remove one of its two namespaces",
			arg, adviceToNamePod)
	}

	object, err := query.ParseObject(arg, c.namespace)
	c.namespace = object.Namespace
	c.claimName = object.Claim
	c.pvName = object.PV
	return err
}

// parseWorkloadRef returns the pod or workload with that kind and name. It returns false if the
// kind is not a supported one, or the name is invalid.
func parseWorkloadRef(kind, name string) (workload.Ref, bool) {
	if kind == "job" || kind == "jobs" {
		// Package workload doesn't know Jobs, so it validates the name as that of a pod.
		ref, err := workload.ParseRef("pod/" + name)
		ref.Kind = kindJob
		return ref, err == nil
	}

	ref, err := workload.ParseRef(kind + "/" + name)
	return ref, err == nil
}

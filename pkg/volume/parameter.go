package volume

import (
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/outcome"
	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/secret"
)

// knownReservedKeys has the StorageClass parameters that may use the reserved prefix
// csi.storage.k8s.io/. They are meant for the sidecar, so Parameters removes them.
var knownReservedKeys = map[string]bool{
	wellknown.ParamFSType:                           true,
	wellknown.ParamSecretName:                       true,
	wellknown.ParamSecretNamespace:                  true,
	wellknown.ParamProvisionerSecretName:            true,
	wellknown.ParamProvisionerSecretNamespace:       true,
	wellknown.ParamControllerPublishSecretName:      true,
	wellknown.ParamControllerPublishSecretNamespace: true,
	wellknown.ParamNodeStageSecretName:              true,
	wellknown.ParamNodeStageSecretNamespace:         true,
	wellknown.ParamNodePublishSecretName:            true,
	wellknown.ParamNodePublishSecretNamespace:       true,
	wellknown.ParamControllerExpandSecretName:       true,
	wellknown.ParamControllerExpandSecretNamespace:  true,
	wellknown.ParamNodeExpandSecretName:             true,
	wellknown.ParamNodeExpandSecretNamespace:        true,
	wellknown.ParamControllerModifySecretName:       true,
	wellknown.ParamControllerModifySecretNamespace:  true,
}

// Parameters returns the parameters of a StorageClass without those that have the reserved prefix. The
// result is sent with CreateVolume, and with the GetCapacity call that checks whether a claim fits on
// a node. In contrast, the GetCapacity calls for CSIStorageCapacity objects send all parameters.
//
// The result is never nil, and the caller may modify it. An unknown parameter with the reserved
// prefix causes an error that is classified as outcome.Failed.
func Parameters(parameters map[string]string) (map[string]string, error) {
	stripped := make(map[string]string, len(parameters))
	var unknown []string
	for key, value := range parameters {
		switch {
		case !strings.HasPrefix(key, wellknown.ReservedPrefix):
			stripped[key] = value
		case !knownReservedKeys[key]:
			unknown = append(unknown, key)
		}
	}

	if len(unknown) > 0 {
		slices.Sort(unknown)
		return nil, outcome.With(outcome.Failed, fmt.Errorf("unknown parameters %q with the reserved prefix %q",
			unknown, wellknown.ReservedPrefix))
	}
	return stripped, nil
}

// FSType returns the file system type in the parameters of a StorageClass, or else defaultFSType,
// which may be empty. If several parameters set the type, even to an empty value, it returns an
// error that is classified as outcome.Failed.
func FSType(parameters map[string]string, defaultFSType string) (string, error) {
	var keys []string
	for key := range parameters {
		if key == wellknown.ParamFSType || isDeprecatedFSType(key) {
			keys = append(keys, key)
		}
	}

	if len(keys) > 1 {
		slices.Sort(keys)
		return "", outcome.With(outcome.Failed,
			fmt.Errorf("more than one StorageClass parameter sets the file system type (%q): use %q instead of %q",
				keys, wellknown.ParamFSType, wellknown.DeprecatedParamFSType))
	}
	if len(keys) == 1 && parameters[keys[0]] != "" {
		return parameters[keys[0]], nil
	}
	return defaultFSType, nil
}

// HasDeprecatedFSType reports whether the parameters set the file system type by the deprecated key.
func HasDeprecatedFSType(parameters map[string]string) bool {
	for key := range parameters {
		if isDeprecatedFSType(key) {
			return true
		}
	}
	return false
}

// isDeprecatedFSType reports whether key is the deprecated parameter, in any letter case. It avoids
// strings.EqualFold, which would also match letters outside of ASCII, as in "fſtype".
func isDeprecatedFSType(key string) bool {
	return strings.ToLower(key) == wellknown.DeprecatedParamFSType
}

// SecretRefs has the Secret for each group of CSI calls on a volume, or nil for a group without one.
type SecretRefs struct {
	Provisioner       *corev1.SecretReference
	ControllerPublish *corev1.SecretReference
	NodeStage         *corev1.SecretReference
	NodePublish       *corev1.SecretReference
	ControllerExpand  *corev1.SecretReference
	NodeExpand        *corev1.SecretReference
	ControllerModify  *corev1.SecretReference
}

// ResolveSecrets returns the Secrets that the parameters of a StorageClass name. The Secrets need
// not exist. It resolves them in the order of the fields of SecretRefs, and stops at the first error.
// That error is not classified with an outcome.Outcome.
func ResolveSecrets(parameters map[string]string, names secret.Names) (SecretRefs, error) {
	var refs SecretRefs
	for _, field := range []struct {
		consumer secret.Consumer
		ref      **corev1.SecretReference
	}{
		{secret.Provisioner, &refs.Provisioner},
		{secret.ControllerPublish, &refs.ControllerPublish},
		{secret.NodeStage, &refs.NodeStage},
		{secret.NodePublish, &refs.NodePublish},
		{secret.ControllerExpand, &refs.ControllerExpand},
		{secret.NodeExpand, &refs.NodeExpand},
		{secret.ControllerModify, &refs.ControllerModify},
	} {
		ref, err := secret.Resolve(field.consumer, parameters, names)
		if err != nil {
			return SecretRefs{}, err
		}
		*field.ref = ref
	}
	return refs, nil
}

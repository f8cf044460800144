package secret

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// Consumer is a group of CSI calls for which a StorageClass can name a Secret.
type Consumer struct {
	name       string
	keys       pair // the parameters
	deprecated pair // the deprecated parameters, zero for none
}

// pair holds the keys of the parameters for the name and namespace of a Secret, or their values, which are templates.
type pair struct {
	name, namespace string
}

// The consumers. Read-only.
var (
	// Provisioner is for CreateVolume and DeleteVolume.
	Provisioner = Consumer{"provisioner",
		pair{wellknown.ParamProvisionerSecretName, wellknown.ParamProvisionerSecretNamespace},
		pair{wellknown.DeprecatedParamProvisionerSecretName, wellknown.DeprecatedParamProvisionerSecretNamespace}}
	// ControllerPublish is for ControllerPublishVolume and ControllerUnpublishVolume.
	ControllerPublish = Consumer{"controller-publish",
		pair{wellknown.ParamControllerPublishSecretName, wellknown.ParamControllerPublishSecretNamespace},
		pair{wellknown.DeprecatedParamControllerPublishSecretName, wellknown.DeprecatedParamControllerPublishSecretNamespace}}
	// NodeStage is for NodeStageVolume.
	NodeStage = Consumer{"node-stage", pair{wellknown.ParamNodeStageSecretName, wellknown.ParamNodeStageSecretNamespace},
		pair{wellknown.DeprecatedParamNodeStageSecretName, wellknown.DeprecatedParamNodeStageSecretNamespace}}
	// NodePublish is for NodePublishVolume.
	NodePublish = Consumer{"node-publish",
		pair{wellknown.ParamNodePublishSecretName, wellknown.ParamNodePublishSecretNamespace},
		pair{wellknown.DeprecatedParamNodePublishSecretName, wellknown.DeprecatedParamNodePublishSecretNamespace}}
	// ControllerExpand is for ControllerExpandVolume.
	ControllerExpand = Consumer{"controller-expand",
		pair{wellknown.ParamControllerExpandSecretName, wellknown.ParamControllerExpandSecretNamespace}, pair{}}
	// NodeExpand is for NodeExpandVolume.
	NodeExpand = Consumer{"node-expand",
		pair{wellknown.ParamNodeExpandSecretName, wellknown.ParamNodeExpandSecretNamespace}, pair{}}
	// ControllerModify is for ControllerModifyVolume.
	ControllerModify = Consumer{"controller-modify",
		pair{wellknown.ParamControllerModifySecretName, wellknown.ParamControllerModifySecretNamespace}, pair{}}
)

// defaults has the parameters for consumers without their own.
var defaults = Consumer{"default", pair{wellknown.ParamSecretName, wellknown.ParamSecretNamespace}, pair{}}

// String returns the name for errors.
func (c Consumer) String() string { return c.name }

// Resolve returns the Secret that the parameters name for c, else the default Secret, nil if there is none. The Secret
// need not exist. The error is ErrNoAnnotation if the claim must be changed; any other error means that the
// StorageClass must be changed. Errors have no outcome. Safe for concurrent use.
func Resolve(c Consumer, parameters map[string]string, n Names) (*corev1.SecretReference, error) {
	t, found, err := templates(c, parameters)
	if err == nil && !found {
		c = defaults
		t, found, err = templates(c, parameters)
	}
	if err != nil || !found {
		return nil, err
	}
	namespace, err := expandNamespace(t.namespace, n)
	if err != nil {
		return nil, fmt.Errorf("namespace of the %s secret: %w", c, err)
	}
	name, err := expandName(t.name, n)
	if err != nil {
		return nil, fmt.Errorf("name of the %s secret: %w", c, err)
	}
	return &corev1.SecretReference{Name: name, Namespace: namespace}, nil
}

// templates returns the templates of the consumer, and false if the parameters have none.
func templates(c Consumer, parameters map[string]string) (pair, bool, error) {
	name, hasName, err := oneOf(c, parameters, c.deprecated.name, c.keys.name)
	if err != nil {
		return pair{}, false, err
	}
	namespace, hasNamespace, err := oneOf(c, parameters, c.deprecated.namespace, c.keys.namespace)
	if err != nil {
		return pair{}, false, err
	}
	switch {
	case !hasName && !hasNamespace:
		return pair{}, false, nil
	case !hasNamespace:
		return pair{}, false, fmt.Errorf("%s secret: the StorageClass sets a name but no namespace (%s); both must be specified",
			c, c.keys.namespace)
	case !hasName:
		return pair{}, false, fmt.Errorf("%s secret: the StorageClass sets a namespace but no name (%s); both must be specified",
			c, c.keys.name)
	case name == "" || namespace == "":
		return pair{}, false, fmt.Errorf("%s secret: the StorageClass sets an empty value for name or namespace; both must be specified and not empty", c)
	}
	return pair{name: name, namespace: namespace}, true, nil
}

// oneOf returns the value of the one key that exists. An empty key never exists.
func oneOf(c Consumer, parameters map[string]string, deprecated, key string) (value string, found bool, err error) {
	old, hasOld := parameters[deprecated]
	value, hasNew := parameters[key]
	hasOld = hasOld && deprecated != ""
	hasNew = hasNew && key != ""
	switch {
	case hasOld && hasNew:
		return "", false, fmt.Errorf("%s secret: specified twice, with %q and with %q", c, deprecated, key)
	case hasOld:
		return old, true, nil
	}
	return value, hasNew, nil
}

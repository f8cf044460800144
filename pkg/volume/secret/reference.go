package secret

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
)

// Consumer is a group of CSI calls for which a StorageClass can name a Secret.
type Consumer struct {
	name string
	// keys are the StorageClass parameters that name the Secret.
	keys pair
	// deprecated are the older spellings of those parameters. They are empty if there are none.
	deprecated pair
}

// pair holds one string for the name of a Secret and one for its namespace. These are either the
// keys of two StorageClass parameters, or their values, which are templates.
type pair struct {
	name      string
	namespace string
}

// These are the consumers of Secrets. They must not be modified.
var (
	// Provisioner is for CreateVolume and DeleteVolume.
	Provisioner = Consumer{
		"provisioner",
		pair{wellknown.ParamProvisionerSecretName, wellknown.ParamProvisionerSecretNamespace},
		pair{wellknown.DeprecatedParamProvisionerSecretName, wellknown.DeprecatedParamProvisionerSecretNamespace},
	}
	// ControllerPublish is for ControllerPublishVolume and ControllerUnpublishVolume.
	ControllerPublish = Consumer{
		"controller-publish",
		pair{wellknown.ParamControllerPublishSecretName, wellknown.ParamControllerPublishSecretNamespace},
		pair{
			wellknown.DeprecatedParamControllerPublishSecretName,
			wellknown.DeprecatedParamControllerPublishSecretNamespace,
		},
	}
	// NodeStage is for NodeStageVolume.
	NodeStage = Consumer{
		"node-stage",
		pair{wellknown.ParamNodeStageSecretName, wellknown.ParamNodeStageSecretNamespace},
		pair{wellknown.DeprecatedParamNodeStageSecretName, wellknown.DeprecatedParamNodeStageSecretNamespace},
	}
	// NodePublish is for NodePublishVolume.
	NodePublish = Consumer{
		"node-publish",
		pair{wellknown.ParamNodePublishSecretName, wellknown.ParamNodePublishSecretNamespace},
		pair{wellknown.DeprecatedParamNodePublishSecretName, wellknown.DeprecatedParamNodePublishSecretNamespace},
	}
	// ControllerExpand is for ControllerExpandVolume.
	ControllerExpand = Consumer{
		"controller-expand",
		pair{wellknown.ParamControllerExpandSecretName, wellknown.ParamControllerExpandSecretNamespace},
		pair{},
	}
	// NodeExpand is for NodeExpandVolume.
	NodeExpand = Consumer{
		"node-expand",
		pair{wellknown.ParamNodeExpandSecretName, wellknown.ParamNodeExpandSecretNamespace},
		pair{},
	}
	// ControllerModify is for ControllerModifyVolume.
	ControllerModify = Consumer{
		"controller-modify",
		pair{wellknown.ParamControllerModifySecretName, wellknown.ParamControllerModifySecretNamespace},
		pair{},
	}
)

// defaultConsumer has the parameters that apply if a StorageClass names no Secret for a consumer.
var defaultConsumer = Consumer{"default", pair{wellknown.ParamSecretName, wellknown.ParamSecretNamespace}, pair{}}

// String returns the name that error messages use for the consumer.
func (c Consumer) String() string { return c.name }

// Resolve returns the Secret that the parameters of a StorageClass name for the consumer, or else
// their default Secret, or else nil. The Secret need not exist. Resolve is safe for concurrent use.
//
// An error that wraps ErrNoAnnotation means that the claim must be changed. Any other error means
// that the StorageClass must be changed. Errors are not classified with an outcome.Outcome.
func Resolve(consumer Consumer, parameters map[string]string, names Names) (*corev1.SecretReference, error) {
	templates, found, err := findTemplates(consumer, parameters)
	if err == nil && !found {
		consumer = defaultConsumer
		templates, found, err = findTemplates(consumer, parameters)
	}
	if err != nil || !found {
		return nil, err
	}

	namespace, err := expandNamespace(templates.namespace, names)
	if err != nil {
		return nil, fmt.Errorf("namespace of the %s secret: %w", consumer, err)
	}
	name, err := expandName(templates.name, names)
	if err != nil {
		return nil, fmt.Errorf("name of the %s secret: %w", consumer, err)
	}
	return &corev1.SecretReference{Name: name, Namespace: namespace}, nil
}

// findTemplates returns the templates for the name and namespace of the consumer's Secret, and whether
// the parameters have them. It is an error to set only one of the two.
func findTemplates(consumer Consumer, parameters map[string]string) (pair, bool, error) {
	name, hasName, err := valueOf(consumer, parameters, consumer.deprecated.name, consumer.keys.name)
	if err != nil {
		return pair{}, false, err
	}
	namespace, hasNamespace, err := valueOf(consumer, parameters, consumer.deprecated.namespace, consumer.keys.namespace)
	if err != nil {
		return pair{}, false, err
	}

	switch {
	case !hasName && !hasNamespace:
		return pair{}, false, nil
	case !hasNamespace:
		return pair{}, false, fmt.Errorf(
			"%s secret: the StorageClass sets a name but no namespace (%s); both must be specified",
			consumer, consumer.keys.namespace)
	case !hasName:
		return pair{}, false, fmt.Errorf(
			"%s secret: the StorageClass sets a namespace but no name (%s); both must be specified",
			consumer, consumer.keys.name)
	case name == "" || namespace == "":
		return pair{}, false, fmt.Errorf(
			"%s secret: the StorageClass sets an empty value for name or namespace; both must be specified and not empty",
			consumer)
	}
	return pair{name: name, namespace: namespace}, true, nil
}

// valueOf returns the value of a parameter that has a current key and may have a deprecated one.
// It is an error to use both keys. A key that is "" is ignored.
func valueOf(consumer Consumer, parameters map[string]string, oldKey, newKey string) (value string, found bool, err error) {
	oldValue, hasOld := parameters[oldKey]
	value, hasNew := parameters[newKey]
	hasOld = hasOld && oldKey != ""
	hasNew = hasNew && newKey != ""

	switch {
	case hasOld && hasNew:
		return "", false, fmt.Errorf("%s secret: specified twice, with %q and with %q", consumer, oldKey, newKey)
	case hasOld:
		return oldValue, true, nil
	}
	return value, hasNew, nil
}

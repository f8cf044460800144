package secret

import (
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
	Provisioner = Consumer{"provisioner", pair{wellknown.ParamProvisionerSecretName, wellknown.ParamProvisionerSecretNamespace},
		pair{wellknown.DeprecatedParamProvisionerSecretName, wellknown.DeprecatedParamProvisionerSecretNamespace}}
	// ControllerPublish is for ControllerPublishVolume and ControllerUnpublishVolume.
	ControllerPublish = Consumer{"controller-publish", pair{wellknown.ParamControllerPublishSecretName, wellknown.ParamControllerPublishSecretNamespace},
		pair{wellknown.DeprecatedParamControllerPublishSecretName, wellknown.DeprecatedParamControllerPublishSecretNamespace}}
	// NodeStage is for NodeStageVolume.
	NodeStage = Consumer{"node-stage", pair{wellknown.ParamNodeStageSecretName, wellknown.ParamNodeStageSecretNamespace},
		pair{wellknown.DeprecatedParamNodeStageSecretName, wellknown.DeprecatedParamNodeStageSecretNamespace}}
	// NodePublish is for NodePublishVolume.
	NodePublish = Consumer{"node-publish", pair{wellknown.ParamNodePublishSecretName, wellknown.ParamNodePublishSecretNamespace},
		pair{wellknown.DeprecatedParamNodePublishSecretName, wellknown.DeprecatedParamNodePublishSecretNamespace}}
	// ControllerExpand is for ControllerExpandVolume.
	ControllerExpand = Consumer{"controller-expand", pair{wellknown.ParamControllerExpandSecretName, wellknown.ParamControllerExpandSecretNamespace}, pair{}}
	// NodeExpand is for NodeExpandVolume.
	NodeExpand = Consumer{"node-expand", pair{wellknown.ParamNodeExpandSecretName, wellknown.ParamNodeExpandSecretNamespace}, pair{}}
	// ControllerModify is for ControllerModifyVolume.
	ControllerModify = Consumer{"controller-modify", pair{wellknown.ParamControllerModifySecretName, wellknown.ParamControllerModifySecretNamespace}, pair{}}
)

// defaults has the parameters for consumers without their own.
var defaults = Consumer{"default", pair{wellknown.ParamSecretName, wellknown.ParamSecretNamespace}, pair{}}

// String returns the name for errors.
func (c Consumer) String() string { return c.name }

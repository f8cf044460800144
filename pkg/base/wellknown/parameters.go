package wellknown

// Keys of StorageClass parameters that csi-provisioner reads.
const (
	// ReservedPrefix is the prefix of keys that are not passed to the driver.
	ReservedPrefix = "csi.storage.k8s.io/"
	// ParamFSType is the file system type.
	ParamFSType = ReservedPrefix + "fstype"
	// DeprecatedParamFSType is the older form of ParamFSType. Its case is ignored, and the driver gets it too.
	DeprecatedParamFSType = "fstype"

	// These parameters are the default name and namespace of all Secrets.
	ParamSecretName      = ReservedPrefix + "secret-name"
	ParamSecretNamespace = ReservedPrefix + "secret-namespace"

	// These parameters override the default Secret for one kind of CSI call.
	ParamProvisionerSecretName            = ReservedPrefix + "provisioner-secret-name"
	ParamProvisionerSecretNamespace       = ReservedPrefix + "provisioner-secret-namespace"
	ParamControllerPublishSecretName      = ReservedPrefix + "controller-publish-secret-name"
	ParamControllerPublishSecretNamespace = ReservedPrefix + "controller-publish-secret-namespace"
	ParamNodeStageSecretName              = ReservedPrefix + "node-stage-secret-name"
	ParamNodeStageSecretNamespace         = ReservedPrefix + "node-stage-secret-namespace"
	ParamNodePublishSecretName            = ReservedPrefix + "node-publish-secret-name"
	ParamNodePublishSecretNamespace       = ReservedPrefix + "node-publish-secret-namespace"
	ParamControllerExpandSecretName       = ReservedPrefix + "controller-expand-secret-name"
	ParamControllerExpandSecretNamespace  = ReservedPrefix + "controller-expand-secret-namespace"
	ParamNodeExpandSecretName             = ReservedPrefix + "node-expand-secret-name"
	ParamNodeExpandSecretNamespace        = ReservedPrefix + "node-expand-secret-namespace"
	ParamControllerModifySecretName       = ReservedPrefix + "controller-modify-secret-name"
	ParamControllerModifySecretNamespace  = ReservedPrefix + "controller-modify-secret-namespace"

	// These are older forms of the parameters that name Secrets. The driver gets them too.
	DeprecatedParamProvisionerSecretName            = "csiProvisionerSecretName"
	DeprecatedParamProvisionerSecretNamespace       = "csiProvisionerSecretNamespace"
	DeprecatedParamControllerPublishSecretName      = "csiControllerPublishSecretName"
	DeprecatedParamControllerPublishSecretNamespace = "csiControllerPublishSecretNamespace"
	DeprecatedParamNodeStageSecretName              = "csiNodeStageSecretName"
	DeprecatedParamNodeStageSecretNamespace         = "csiNodeStageSecretNamespace"
	DeprecatedParamNodePublishSecretName            = "csiNodePublishSecretName"
	DeprecatedParamNodePublishSecretNamespace       = "csiNodePublishSecretNamespace"

	// These parameters are added to CreateVolume requests by --extra-create-metadata.
	ParamClaimName      = ReservedPrefix + "pvc/name"
	ParamClaimNamespace = ReservedPrefix + "pvc/namespace"
	ParamPVName         = ReservedPrefix + "pv/name"

	// These are the prefixes of the parameters that --create-metadata-annotations and
	// --create-metadata-labels add.
	ParamClaimAnnotationPrefix = ReservedPrefix + "pvc/annotations/"
	ParamClaimLabelPrefix      = ReservedPrefix + "pvc/labels/"
)

// AttributeIdentity is the volume attribute that identifies the process that created a PV.
const AttributeIdentity = "storage.kubernetes.io/csiProvisionerIdentity"

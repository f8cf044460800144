# A class names its Secret with the deprecated parameters.
objects:
- apiVersion: storage.k8s.io/v1
  kind: StorageClass
  metadata: {name: $NS-sc}
  provisioner: $DRIVER
  volumeBindingMode: Immediate
  reclaimPolicy: Delete
  parameters:
    csiProvisionerSecretName: old
    csiProvisionerSecretNamespace: $NS
    csiNodePublishSecretName: np
    csiNodePublishSecretNamespace: $NS
- apiVersion: v1
  kind: Secret
  metadata: {name: old}
  stringData: {user: u, key: k}
steps:
- create:
  - apiVersion: v1
    kind: PersistentVolumeClaim
    metadata: {name: c}
    spec:
      storageClassName: $NS-sc
      accessModes: [ReadWriteOnce]
      resources:
        requests: {storage: 1Gi}
- wait: {object: PersistentVolumeClaim/c, phase: Bound}
- delete: PersistentVolumeClaim/c
- wait: {gone: PersistentVolumeClaim/c}
- wait: {kind: PersistentVolume, count: 0}

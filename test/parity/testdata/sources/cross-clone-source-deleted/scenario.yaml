# The source is deleted while a claim of another namespace fails to clone it.
difference: A PVC in another namespace is cloning a PVC that is deleted
driver:
  capabilities: [CREATE_DELETE_VOLUME, CLONE_VOLUME]
args: [--feature-gates=CrossNamespaceVolumeDataSource=true]
objects:
- apiVersion: storage.k8s.io/v1
  kind: StorageClass
  metadata: {name: $NS-sc}
  provisioner: $DRIVER
- apiVersion: v1
  kind: Namespace
  metadata: {name: $NS-b}
- apiVersion: gateway.networking.k8s.io/v1beta1
  kind: ReferenceGrant
  metadata: {name: g}
  spec:
    from:
    - {group: '', kind: PersistentVolumeClaim, namespace: $NS-b}
    to:
    - {group: '', kind: PersistentVolumeClaim}
steps:
- create:
  - apiVersion: v1
    kind: PersistentVolumeClaim
    metadata: {name: src}
    spec:
      storageClassName: $NS-sc
      accessModes: [ReadWriteOnce]
      resources:
        requests: {storage: 1Gi}
- wait: {object: PersistentVolumeClaim/src, phase: Bound}
- answers:
  - {method: CreateVolume, code: Internal}
- create:
  - apiVersion: v1
    kind: PersistentVolumeClaim
    metadata: {name: c, namespace: $NS-b}
    spec:
      storageClassName: $NS-sc
      accessModes: [ReadWriteOnce]
      resources:
        requests: {storage: 1Gi}
      dataSourceRef: {kind: PersistentVolumeClaim, name: src, namespace: $NS}
- wait:
    object: PersistentVolumeClaim/src
    finalizer: provisioner.storage.kubernetes.io/cloning-protection
- pause: 1s
- delete: PersistentVolumeClaim/src
- pause: 3s

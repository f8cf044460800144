# A claim names a VolumeAttributesClass, but the feature gate is off.
driver:
  capabilities: [CREATE_DELETE_VOLUME, MODIFY_VOLUME]
args: [--feature-gates=VolumeAttributesClass=false]
objects:
- apiVersion: storage.k8s.io/v1
  kind: StorageClass
  metadata: {name: $NS-sc}
  provisioner: $DRIVER
  volumeBindingMode: Immediate
  reclaimPolicy: Delete
- apiVersion: storage.k8s.io/v1
  kind: VolumeAttributesClass
  metadata: {name: $NS-vac}
  driverName: $DRIVER
  parameters: {iops: '4000'}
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
      volumeAttributesClassName: $NS-vac

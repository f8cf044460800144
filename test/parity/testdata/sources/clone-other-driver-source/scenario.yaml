# The source of a clone belongs to another driver.
driver:
  capabilities: [CREATE_DELETE_VOLUME, CREATE_DELETE_SNAPSHOT, CLONE_VOLUME]
objects:
- apiVersion: storage.k8s.io/v1
  kind: StorageClass
  metadata: {name: $NS-sc}
  provisioner: $DRIVER
  volumeBindingMode: Immediate
  reclaimPolicy: Delete
steps:
- create:
  - apiVersion: v1
    kind: PersistentVolume
    metadata: {name: $NS-pv}
    spec:
      capacity: {storage: 1Gi}
      accessModes: [ReadWriteOnce]
      persistentVolumeReclaimPolicy: Retain
      storageClassName: $NS-sc
      csi: {driver: other.example.com, volumeHandle: h}
  - apiVersion: v1
    kind: PersistentVolumeClaim
    metadata: {name: src}
    spec:
      storageClassName: $NS-sc
      accessModes: [ReadWriteOnce]
      resources:
        requests: {storage: 1Gi}
      volumeName: $NS-pv
- wait: {object: PersistentVolumeClaim/src, phase: Bound}
- create:
  - apiVersion: v1
    kind: PersistentVolumeClaim
    metadata: {name: c}
    spec:
      storageClassName: $NS-sc
      accessModes: [ReadWriteOnce]
      resources:
        requests: {storage: 1Gi}
      dataSource: {kind: PersistentVolumeClaim, name: src}
- wait: {object: PersistentVolumeClaim/c, event: ProvisioningFailed}

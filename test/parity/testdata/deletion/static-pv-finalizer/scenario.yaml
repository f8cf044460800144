# The policy of a bound static PersistentVolume changes from Delete to Retain.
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
      persistentVolumeReclaimPolicy: Delete
      storageClassName: $NS-sc
      csi: {driver: $DRIVER, volumeHandle: vol-hand}
  - apiVersion: v1
    kind: PersistentVolumeClaim
    metadata: {name: c}
    spec:
      storageClassName: $NS-sc
      accessModes: [ReadWriteOnce]
      resources:
        requests: {storage: 1Gi}
      volumeName: $NS-pv
- wait: {object: PersistentVolumeClaim/c, phase: Bound}
- wait:
    object: PersistentVolume/$NS-pv
    finalizer: external-provisioner.volume.kubernetes.io/finalizer
- patch:
    kind: PersistentVolume
    metadata: {name: $NS-pv}
    spec: {persistentVolumeReclaimPolicy: Retain}

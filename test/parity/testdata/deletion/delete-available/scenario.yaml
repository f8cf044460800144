# A PersistentVolume with the finalizer and without a claim is deleted.
difference: A PV without a PVC is being deleted
env: [POD_NAME=p]
objects:
- apiVersion: storage.k8s.io/v1
  kind: StorageClass
  metadata: {name: $NS-sc}
  provisioner: $DRIVER
steps:
- create:
  - apiVersion: v1
    kind: PersistentVolume
    metadata:
      name: $NS-pv
      annotations: {pv.kubernetes.io/provisioned-by: $DRIVER}
      finalizers: [external-provisioner.volume.kubernetes.io/finalizer]
    spec:
      capacity: {storage: 1Gi}
      accessModes: [ReadWriteOnce]
      persistentVolumeReclaimPolicy: Delete
      storageClassName: $NS-sc
      csi: {driver: $DRIVER, volumeHandle: vol-pv}
- wait: {object: PersistentVolume/$NS-pv, phase: Available}
- delete: PersistentVolume/$NS-pv
- pause: 3s

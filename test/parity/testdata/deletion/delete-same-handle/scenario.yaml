# A released volume has the handle of one that is retained.
difference: Another PV has the same handle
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
      name: $NS-kept
      annotations: {pv.kubernetes.io/provisioned-by: $DRIVER}
    spec:
      capacity: {storage: 1Gi}
      accessModes: [ReadWriteOnce]
      persistentVolumeReclaimPolicy: Retain
      storageClassName: $NS-sc
      claimRef: {namespace: $NS, name: gone, uid: 00000000-0000-0000-0000-000000000001}
      csi: {driver: $DRIVER, volumeHandle: vol-pv}
- pause: 1s
- create:
  - apiVersion: v1
    kind: PersistentVolume
    metadata:
      name: $NS-pv
      annotations: {pv.kubernetes.io/provisioned-by: $DRIVER}
    spec:
      capacity: {storage: 1Gi}
      accessModes: [ReadWriteOnce]
      persistentVolumeReclaimPolicy: Delete
      storageClassName: $NS-sc
      claimRef: {namespace: $NS, name: gone, uid: 00000000-0000-0000-0000-000000000001}
      csi: {driver: $DRIVER, volumeHandle: vol-pv}
- pause: 3s

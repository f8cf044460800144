# A PersistentVolume of another claim has the name that the volume would get.
difference: A PV with the same name already exists
objects:
- apiVersion: storage.k8s.io/v1
  kind: StorageClass
  metadata: {name: $NS-sc}
  provisioner: $DRIVER
  volumeBindingMode: WaitForFirstConsumer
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
- create:
  - apiVersion: v1
    kind: PersistentVolume
    metadata: {name: pvc-$UID(c)}
    spec:
      capacity: {storage: 1Gi}
      accessModes: [ReadWriteOnce]
      persistentVolumeReclaimPolicy: Retain
      storageClassName: $NS-sc
      claimRef: {namespace: $NS, name: other}
      csi: {driver: $DRIVER, volumeHandle: vol-pv}
- pause: 1s
- patch:
    kind: PersistentVolumeClaim
    metadata:
      name: c
      annotations: {volume.kubernetes.io/selected-node: $NS-n0}
- pause: 2s

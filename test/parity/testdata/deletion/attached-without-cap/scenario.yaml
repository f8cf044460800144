# A released volume has an attachment, but the driver does not attach.
difference: The volume has a VolumeAttachment, but the driver lacks `PUBLISH_UNPUBLISH_VOLUME`
objects:
- apiVersion: storage.k8s.io/v1
  kind: StorageClass
  metadata: {name: $NS-sc}
  provisioner: $DRIVER
- apiVersion: storage.k8s.io/v1
  kind: VolumeAttachment
  metadata: {name: $NS-va}
  spec:
    attacher: $DRIVER
    nodeName: $NS-n0
    source: {persistentVolumeName: $NS-pv}
  status: {attached: true}
steps:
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

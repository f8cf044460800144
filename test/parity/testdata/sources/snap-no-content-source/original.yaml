calls:
  pvc-$UID(c):
  - method: CreateVolume
    request:
      capacityRange:
        requiredBytes: "1073741824"
      name: pvc-$UID(c)
      volumeCapabilities:
      - accessMode:
          mode: SINGLE_NODE_WRITER
        mount: {}
      volumeContentSource:
        snapshot:
          snapshotId: snap-1
    status: OK
  - method: DeleteVolume
    request:
      volumeId: vol-pvc-$UID(c)
    status: OK
  - method: CreateVolume
    request:
      capacityRange:
        requiredBytes: "1073741824"
      name: pvc-$UID(c)
      volumeCapabilities:
      - accessMode:
          mode: SINGLE_NODE_WRITER
        mount: {}
      volumeContentSource:
        snapshot:
          snapshotId: snap-1
    status: OK
  - method: DeleteVolume
    request:
      volumeId: vol-pvc-$UID(c)
    status: OK
events:
- PersistentVolumeClaim/c Normal Provisioning by $DRIVER
- PersistentVolumeClaim/c Warning ProvisioningFailed by $DRIVER
objects:
- apiVersion: snapshot.storage.k8s.io/v1
  kind: VolumeSnapshot
  metadata:
    finalizers:
    - provisioner.storage.kubernetes.io/volumesnapshot-as-source-protection
    name: snap
    namespace: $NS
  spec:
    source:
      persistentVolumeClaimName: src
  status:
    boundVolumeSnapshotContentName: $NS-content
    readyToUse: true
    restoreSize: 1Gi
- apiVersion: v1
  kind: PersistentVolumeClaim
  metadata:
    annotations:
      volume.beta.kubernetes.io/storage-provisioner: $DRIVER
      volume.kubernetes.io/storage-provisioner: $DRIVER
    finalizers:
    - kubernetes.io/pvc-protection
    name: c
    namespace: $NS
  spec:
    accessModes:
    - ReadWriteOnce
    dataSource:
      apiGroup: snapshot.storage.k8s.io
      kind: VolumeSnapshot
      name: snap
    dataSourceRef:
      apiGroup: snapshot.storage.k8s.io
      kind: VolumeSnapshot
      name: snap
    resources:
      requests:
        storage: 1Gi
    storageClassName: $NS-sc
    volumeMode: Filesystem
  status:
    phase: Pending
sidecar: running

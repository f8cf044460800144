# The driver never confirms the source of a restored volume.
driver:
  capabilities: [CREATE_DELETE_VOLUME, CREATE_DELETE_SNAPSHOT, CLONE_VOLUME]
  answers:
  - {method: CreateVolume, noContentSource: true}
  snapshots: [snap-1]
objects:
- apiVersion: storage.k8s.io/v1
  kind: StorageClass
  metadata: {name: $NS-sc}
  provisioner: $DRIVER
  volumeBindingMode: Immediate
  reclaimPolicy: Delete
- apiVersion: snapshot.storage.k8s.io/v1
  kind: VolumeSnapshot
  metadata: {name: snap}
  spec:
    source: {persistentVolumeClaimName: src}
  status:
    boundVolumeSnapshotContentName: $NS-content
    readyToUse: true
    restoreSize: 1Gi
- apiVersion: snapshot.storage.k8s.io/v1
  kind: VolumeSnapshotContent
  metadata: {name: $NS-content}
  spec:
    deletionPolicy: Retain
    driver: $DRIVER
    source: {volumeHandle: v0}
    volumeSnapshotRef: {name: snap, namespace: $NS, uid: $UID(snap)}
  status: {snapshotHandle: snap-1, readyToUse: true}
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
      dataSource: {apiGroup: snapshot.storage.k8s.io, kind: VolumeSnapshot, name: snap}
- wait: {object: PersistentVolumeClaim/c, event: ProvisioningFailed}
endless: true
quiet: 5s

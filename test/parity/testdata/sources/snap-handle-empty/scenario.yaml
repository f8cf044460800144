# The handle of a content is empty.
difference: A VolumeSnapshotContent with an empty handle
driver:
  capabilities: [CREATE_DELETE_VOLUME, CREATE_DELETE_SNAPSHOT]
  snapshots: [snap-1]
objects:
- apiVersion: storage.k8s.io/v1
  kind: StorageClass
  metadata: {name: $NS-sc}
  provisioner: $DRIVER
- apiVersion: snapshot.storage.k8s.io/v1
  kind: VolumeSnapshot
  metadata: {name: s-c}
  spec:
    source: {persistentVolumeClaimName: src}
  status: {boundVolumeSnapshotContentName: $NS-s-c, readyToUse: true, restoreSize: 1Gi}
- apiVersion: snapshot.storage.k8s.io/v1
  kind: VolumeSnapshotContent
  metadata: {name: $NS-s-c}
  spec:
    deletionPolicy: Retain
    driver: $DRIVER
    source: {volumeHandle: v0}
    volumeSnapshotRef: {name: s-c, namespace: $NS, uid: $UID(s-c)}
  status: {snapshotHandle: '', readyToUse: true}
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
      dataSource: {apiGroup: snapshot.storage.k8s.io, kind: VolumeSnapshot, name: s-c}
- wait: {object: PersistentVolumeClaim/c, event: ProvisioningFailed}

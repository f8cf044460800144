# One restore of a snapshot ends while the claim of another still waits for its node.
difference: Removing the finalizer from a source
driver:
  capabilities: [CREATE_DELETE_VOLUME, CREATE_DELETE_SNAPSHOT]
  snapshots: [snap-1]
objects:
- apiVersion: storage.k8s.io/v1
  kind: StorageClass
  metadata: {name: $NS-sc}
  provisioner: $DRIVER
- apiVersion: storage.k8s.io/v1
  kind: StorageClass
  metadata: {name: $NS-late}
  provisioner: $DRIVER
  volumeBindingMode: WaitForFirstConsumer
- apiVersion: snapshot.storage.k8s.io/v1
  kind: VolumeSnapshot
  metadata: {name: snap}
  spec:
    source: {persistentVolumeClaimName: src}
  status: {boundVolumeSnapshotContentName: $NS-snap, readyToUse: true, restoreSize: 1Gi}
- apiVersion: snapshot.storage.k8s.io/v1
  kind: VolumeSnapshotContent
  metadata: {name: $NS-snap}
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
    metadata: {name: waiting}
    spec:
      storageClassName: $NS-late
      accessModes: [ReadWriteOnce]
      resources:
        requests: {storage: 1Gi}
      dataSource: {apiGroup: snapshot.storage.k8s.io, kind: VolumeSnapshot, name: snap}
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
- wait: {object: PersistentVolumeClaim/c, phase: Bound}

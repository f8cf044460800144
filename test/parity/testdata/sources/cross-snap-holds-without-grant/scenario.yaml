# A pending claim of another namespace names a protected snapshot, without a grant.
difference: A PVC in another namespace is restoring a snapshot
driver:
  capabilities: [CREATE_DELETE_VOLUME, CREATE_DELETE_SNAPSHOT]
  snapshots: [snap-1]
args:
- --feature-gates=CrossNamespaceVolumeDataSource=true
- --snapshot-orphan-sweep-interval=1s
objects:
- apiVersion: storage.k8s.io/v1
  kind: StorageClass
  metadata: {name: $NS-sc}
  provisioner: $DRIVER
- apiVersion: v1
  kind: Namespace
  metadata: {name: $NS-b}
- apiVersion: v1
  kind: PersistentVolumeClaim
  metadata: {name: c, namespace: $NS-b}
  spec:
    storageClassName: $NS-sc
    accessModes: [ReadWriteOnce]
    resources:
      requests: {storage: 1Gi}
    dataSourceRef:
      apiGroup: snapshot.storage.k8s.io
      kind: VolumeSnapshot
      name: snap
      namespace: $NS
- apiVersion: snapshot.storage.k8s.io/v1
  kind: VolumeSnapshot
  metadata:
    name: snap
    finalizers: [provisioner.storage.kubernetes.io/volumesnapshot-as-source-protection]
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
- pause: 2s

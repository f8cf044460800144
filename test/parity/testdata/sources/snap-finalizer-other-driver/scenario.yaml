# A protected snapshot of another driver has no pending claim.
difference: Sources that belong to other drivers
driver:
  capabilities: [CREATE_DELETE_VOLUME, CREATE_DELETE_SNAPSHOT]
  snapshots: [snap-1]
args: [--snapshot-orphan-sweep-interval=1s]
objects:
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
    driver: other.$DRIVER
    source: {volumeHandle: v0}
    volumeSnapshotRef: {name: snap, namespace: $NS, uid: $UID(snap)}
  status: {snapshotHandle: snap-1, readyToUse: true}
steps:
- pause: 2s

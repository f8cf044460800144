# A claim of an in-tree plugin restores a snapshot.
difference: A data source in a migrated in-tree StorageClass
driver:
  name: disk.csi.azure.com
  capabilities: [CREATE_DELETE_VOLUME, CREATE_DELETE_SNAPSHOT]
  snapshots: [snap-1]
  idPrefix: /subscriptions/s/resourceGroups/g/providers/Microsoft.Compute/disks/
objects:
- apiVersion: storage.k8s.io/v1
  kind: StorageClass
  metadata: {name: $NS-sc}
  provisioner: kubernetes.io/azure-disk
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
    driver: disk.csi.azure.com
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
- pause: 3s

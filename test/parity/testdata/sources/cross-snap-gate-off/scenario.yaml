# A claim names a snapshot of another namespace, without the feature gate.
driver:
  capabilities: [CREATE_DELETE_VOLUME, CREATE_DELETE_SNAPSHOT, CLONE_VOLUME]
  snapshots: [snap-1]
objects:
- apiVersion: storage.k8s.io/v1
  kind: StorageClass
  metadata: {name: $NS-sc}
  provisioner: $DRIVER
  volumeBindingMode: Immediate
  reclaimPolicy: Delete
- apiVersion: v1
  kind: Namespace
  metadata: {name: $NS-b}
- apiVersion: snapshot.storage.k8s.io/v1
  kind: VolumeSnapshot
  metadata: {name: snap, namespace: $NS-b}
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
    volumeSnapshotRef: {name: snap, namespace: $NS-b, uid: $UID(snap)}
  status: {snapshotHandle: snap-1, readyToUse: true}
- apiVersion: gateway.networking.k8s.io/v1beta1
  kind: ReferenceGrant
  metadata: {name: g, namespace: $NS-b}
  spec:
    from:
    - {group: '', kind: PersistentVolumeClaim, namespace: $NS}
    to:
    - {group: snapshot.storage.k8s.io, kind: VolumeSnapshot, name: snap}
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
      dataSourceRef:
        apiGroup: snapshot.storage.k8s.io
        kind: VolumeSnapshot
        name: snap
        namespace: $NS-b
- wait: {object: PersistentVolumeClaim/c, event: ProvisioningFailed}

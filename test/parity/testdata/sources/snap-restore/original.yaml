calls:
  pvc-$UID(c):
  - method: CreateVolume
    request:
      capacityRange:
        requiredBytes: "2147483648"
      name: pvc-$UID(c)
      volumeCapabilities:
      - accessMode:
          mode: SINGLE_NODE_WRITER
        mount: {}
      volumeContentSource:
        snapshot:
          snapshotId: snap-1
    status: OK
events:
- PersistentVolumeClaim/c Normal Provisioning by $DRIVER
- PersistentVolumeClaim/c Normal ProvisioningSucceeded by $DRIVER
objects:
- apiVersion: snapshot.storage.k8s.io/v1
  kind: VolumeSnapshot
  metadata:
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
  kind: PersistentVolume
  metadata:
    annotations:
      pv.kubernetes.io/provisioned-by: $DRIVER
      volume.kubernetes.io/provisioner-deletion-secret-name: ""
      volume.kubernetes.io/provisioner-deletion-secret-namespace: ""
    finalizers:
    - external-provisioner.volume.kubernetes.io/finalizer
    - kubernetes.io/pv-protection
    name: pvc-$UID(c)
  spec:
    accessModes:
    - ReadWriteOnce
    capacity:
      storage: 2Gi
    claimRef:
      apiVersion: v1
      kind: PersistentVolumeClaim
      name: c
      namespace: $NS
      uid: $UID(c)
    csi:
      driver: $DRIVER
      volumeAttributes:
        backend: memory
        storage.kubernetes.io/csiProvisionerIdentity: $TIME-$RANDOM-$DRIVER
      volumeHandle: vol-pvc-$UID(c)
    persistentVolumeReclaimPolicy: Delete
    storageClassName: $NS-sc
    volumeMode: Filesystem
  status:
    phase: Bound
- apiVersion: v1
  kind: PersistentVolumeClaim
  metadata:
    annotations:
      pv.kubernetes.io/bind-completed: "yes"
      pv.kubernetes.io/bound-by-controller: "yes"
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
        storage: 2Gi
    storageClassName: $NS-sc
    volumeMode: Filesystem
    volumeName: pvc-$UID(c)
  status:
    accessModes:
    - ReadWriteOnce
    capacity:
      storage: 2Gi
    phase: Bound
sidecar: running

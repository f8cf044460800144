calls:
  pvc-$UID(src):
  - method: CreateVolume
    request:
      capacityRange:
        requiredBytes: "3221225472"
      name: pvc-$UID(src)
      volumeCapabilities:
      - accessMode:
          mode: SINGLE_NODE_WRITER
        mount: {}
    status: OK
events:
- PersistentVolumeClaim/c Normal Provisioning by $DRIVER
- PersistentVolumeClaim/c Warning ProvisioningFailed by $DRIVER
- PersistentVolumeClaim/src Normal Provisioning by $DRIVER
- PersistentVolumeClaim/src Normal ProvisioningSucceeded by $DRIVER
objects:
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
    name: pvc-$UID(src)
  spec:
    accessModes:
    - ReadWriteOnce
    capacity:
      storage: 3Gi
    claimRef:
      apiVersion: v1
      kind: PersistentVolumeClaim
      name: src
      namespace: $NS
      uid: $UID(src)
    csi:
      driver: $DRIVER
      volumeAttributes:
        backend: memory
        storage.kubernetes.io/csiProvisionerIdentity: $TIME-$RANDOM-$DRIVER
      volumeHandle: vol-pvc-$UID(src)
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
    name: src
    namespace: $NS
  spec:
    accessModes:
    - ReadWriteOnce
    resources:
      requests:
        storage: 3Gi
    storageClassName: $NS-sc
    volumeMode: Filesystem
    volumeName: pvc-$UID(src)
  status:
    accessModes:
    - ReadWriteOnce
    capacity:
      storage: 3Gi
    phase: Bound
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
      apiGroup: null
      kind: PersistentVolumeClaim
      name: src
    dataSourceRef:
      apiGroup: null
      kind: PersistentVolumeClaim
      name: src
    resources:
      requests:
        storage: 1Gi
    storageClassName: $NS-sc
    volumeMode: Filesystem
  status:
    phase: Pending
sidecar: running

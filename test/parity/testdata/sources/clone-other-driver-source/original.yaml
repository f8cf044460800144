events:
- PersistentVolumeClaim/c Normal Provisioning by $DRIVER
- PersistentVolumeClaim/c Warning ProvisioningFailed by $DRIVER
objects:
- apiVersion: v1
  kind: PersistentVolume
  metadata:
    annotations:
      pv.kubernetes.io/bound-by-controller: "yes"
    finalizers:
    - kubernetes.io/pv-protection
    name: $NS-pv
  spec:
    accessModes:
    - ReadWriteOnce
    capacity:
      storage: 1Gi
    claimRef:
      apiVersion: v1
      kind: PersistentVolumeClaim
      name: src
      namespace: $NS
      uid: $UID(src)
    csi:
      driver: other.example.com
      volumeHandle: h
    persistentVolumeReclaimPolicy: Retain
    storageClassName: $NS-sc
    volumeMode: Filesystem
  status:
    phase: Bound
- apiVersion: v1
  kind: PersistentVolumeClaim
  metadata:
    annotations:
      pv.kubernetes.io/bind-completed: "yes"
    finalizers:
    - kubernetes.io/pvc-protection
    name: src
    namespace: $NS
  spec:
    accessModes:
    - ReadWriteOnce
    resources:
      requests:
        storage: 1Gi
    storageClassName: $NS-sc
    volumeMode: Filesystem
    volumeName: $NS-pv
  status:
    accessModes:
    - ReadWriteOnce
    capacity:
      storage: 1Gi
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

events:
- PersistentVolumeClaim/c Normal Provisioning by $DRIVER
- PersistentVolumeClaim/c Warning ProvisioningFailed by $DRIVER
objects:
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
- apiVersion: v1
  kind: PersistentVolumeClaim
  metadata:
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
    storageClassName: $NS-wait
    volumeMode: Filesystem
  status:
    phase: Pending
sidecar: running

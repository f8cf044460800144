events:
- PersistentVolumeClaim/c Normal Provisioning by $DRIVER
- PersistentVolumeClaim/c Warning ProvisioningFailed by $DRIVER
- PersistentVolumeClaim/web-2 Normal Provisioning by $DRIVER
- PersistentVolumeClaim/web-2 Warning ProvisioningFailed by $DRIVER
objects:
- apiVersion: v1
  kind: PersistentVolumeClaim
  metadata:
    annotations:
      volume.beta.kubernetes.io/storage-provisioner: $DRIVER
      volume.kubernetes.io/selected-node: $NS-n1
      volume.kubernetes.io/storage-provisioner: $DRIVER
    finalizers:
    - kubernetes.io/pvc-protection
    name: c
    namespace: $NS
  spec:
    accessModes:
    - ReadWriteOnce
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
    annotations:
      volume.beta.kubernetes.io/storage-provisioner: $DRIVER
      volume.kubernetes.io/selected-node: $NS-n1
      volume.kubernetes.io/storage-provisioner: $DRIVER
    finalizers:
    - kubernetes.io/pvc-protection
    name: web-2
    namespace: $NS
  spec:
    accessModes:
    - ReadWriteOnce
    resources:
      requests:
        storage: 1Gi
    storageClassName: $NS-sc
    volumeMode: Filesystem
  status:
    phase: Pending
sidecar: running

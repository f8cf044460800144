# The claim is still Pending, because its next attempt comes only after --retry-interval-max.
calls:
  pvc-$UID(c):
  - method: CreateVolume
    request:
      capacityRange:
        requiredBytes: "1073741824"
      name: pvc-$UID(c)
      volumeCapabilities:
      - accessMode:
          mode: SINGLE_NODE_WRITER
        mount: {}
    status: OK
  - method: DeleteVolume
    request:
      volumeId: vol-pvc-$UID(c)
    status: OK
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
    resources:
      requests:
        storage: 1Gi
    storageClassName: $NS-sc
    volumeMode: Filesystem
  status:
    phase: Pending
sidecar: running

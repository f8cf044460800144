capacityCalls:
- method: GetCapacity
  request:
    accessibleTopology:
      segments:
        topology.$DRIVER/zone: z-b
    volumeCapabilities:
    - accessMode:
        mode: SINGLE_NODE_WRITER
      mount: {}
  response:
    availableCapacity: "10737418240"
  status: OK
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
        storage: 20Gi
    storageClassName: $NS-sc
    volumeMode: Filesystem
  status:
    phase: Pending
sidecar: running

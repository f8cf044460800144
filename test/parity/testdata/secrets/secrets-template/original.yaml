calls:
  pvc-$UID(c):
  - method: CreateVolume
    request:
      capacityRange:
        requiredBytes: "1073741824"
      name: pvc-$UID(c)
      secrets:
        key: k
        user: u
      volumeCapabilities:
      - accessMode:
          mode: SINGLE_NODE_WRITER
        mount: {}
    status: OK
  - method: DeleteVolume
    request:
      secrets:
        key: k
        user: u
      volumeId: vol-pvc-$UID(c)
    status: OK
events:
- PersistentVolumeClaim/c Normal Provisioning by $DRIVER
- PersistentVolumeClaim/c Normal ProvisioningSucceeded by $DRIVER
sidecar: running

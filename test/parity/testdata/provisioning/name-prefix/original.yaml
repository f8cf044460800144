calls:
  disk-$UID(c):
  - method: CreateVolume
    request:
      capacityRange:
        requiredBytes: "1073741824"
      name: disk-$UID(c)
      volumeCapabilities:
      - accessMode:
          mode: SINGLE_NODE_WRITER
        mount: {}
    status: OK
  - method: DeleteVolume
    request:
      volumeId: vol-disk-$UID(c)
    status: OK
events:
- PersistentVolumeClaim/c Normal Provisioning by $DRIVER
- PersistentVolumeClaim/c Normal ProvisioningSucceeded by $DRIVER
sidecar: running

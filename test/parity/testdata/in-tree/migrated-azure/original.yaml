calls:
  pvc-$UID(c):
  - method: CreateVolume
    request:
      accessibilityRequirements:
        preferred:
        - segments:
            topology.disk.csi.azure.com/zone: us-east-1a
        requisite:
        - segments:
            topology.disk.csi.azure.com/zone: us-east-1a
      capacityRange:
        requiredBytes: "1073741824"
      name: pvc-$UID(c)
      parameters:
        kind: managed
        skuName: Premium_LRS
      volumeCapabilities:
      - accessMode:
          mode: SINGLE_NODE_WRITER
        mount: {}
    status: OK
  - method: DeleteVolume
    request:
      volumeId: /subscriptions/s1/resourceGroups/g1/providers/Microsoft.Compute/disks/pvc-$UID(c)
    status: OK
events:
- PersistentVolumeClaim/c Normal Provisioning by disk.csi.azure.com
- PersistentVolumeClaim/c Normal ProvisioningSucceeded by disk.csi.azure.com
sidecar: running

calls:
  pvc-$UID(c):
  - method: CreateVolume
    request:
      accessibilityRequirements:
        preferred:
        - segments:
            topology.ebs.csi.aws.com/zone: us-east-1a
        requisite:
        - segments:
            topology.ebs.csi.aws.com/zone: us-east-1a
      capacityRange:
        requiredBytes: "1073741824"
      name: pvc-$UID(c)
      parameters:
        allowautoiopspergbincrease: "true"
        iopsPerGB: "10"
        type: gp3
      volumeCapabilities:
      - accessMode:
          mode: SINGLE_NODE_WRITER
        mount:
          fsType: ext4
    status: OK
  - method: DeleteVolume
    request:
      volumeId: vol-pvc-$UID(c)
    status: OK
events:
- PersistentVolumeClaim/c Normal Provisioning by ebs.csi.aws.com
- PersistentVolumeClaim/c Normal ProvisioningSucceeded by ebs.csi.aws.com
sidecar: running

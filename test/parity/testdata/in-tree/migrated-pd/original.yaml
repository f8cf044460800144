calls:
  pvc-$UID(c):
  - method: CreateVolume
    request:
      accessibilityRequirements:
        preferred:
        - segments:
            topology.gke.io/zone: us-east-1a
        requisite:
        - segments:
            topology.gke.io/zone: us-east-1a
      capacityRange:
        requiredBytes: "1073741824"
      name: pvc-$UID(c)
      parameters:
        replication-type: none
        type: pd-ssd
      volumeCapabilities:
      - accessMode:
          mode: SINGLE_NODE_WRITER
        mount: {}
    status: OK
  - method: DeleteVolume
    request:
      volumeId: projects/UNSPECIFIED/zones/us-east-1a/disks/pvc-$UID(c)
    status: OK
events:
- PersistentVolumeClaim/c Normal Provisioning by pd.csi.storage.gke.io
- PersistentVolumeClaim/c Normal ProvisioningSucceeded by pd.csi.storage.gke.io
sidecar: running

# A static volume appears for a claim while the outcome of CreateVolume is unknown.
difference: The PVC is bound to another volume while the outcome of a call is unknown
driver:
  answers:
  - {method: CreateVolume, code: Aborted}
args: [--retry-interval-max=1s]
objects:
- apiVersion: storage.k8s.io/v1
  kind: StorageClass
  metadata: {name: $NS-sc}
  provisioner: $DRIVER
steps:
- create:
  - apiVersion: v1
    kind: PersistentVolumeClaim
    metadata: {name: c}
    spec:
      storageClassName: $NS-sc
      accessModes: [ReadWriteOnce]
      resources:
        requests: {storage: 1Gi}
- wait: {object: PersistentVolumeClaim/c, event: ProvisioningFailed}
- create:
  - apiVersion: v1
    kind: PersistentVolume
    metadata: {name: $NS-pv}
    spec:
      capacity: {storage: 1Gi}
      accessModes: [ReadWriteOnce]
      persistentVolumeReclaimPolicy: Retain
      storageClassName: $NS-sc
      claimRef: {namespace: $NS, name: c}
      csi: {driver: $DRIVER, volumeHandle: vol-pv}
- wait: {object: PersistentVolumeClaim/c, phase: Bound}
- pause: 2s
- answers: []
- pause: 3s

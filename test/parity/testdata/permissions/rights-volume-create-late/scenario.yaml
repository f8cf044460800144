# PersistentVolumes cannot be created at first.
difference: The API server rejects the PV
args: [--retry-interval-max=1s]
forbidden: [create persistentvolumes]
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
- wait: {calls: CreateVolume, count: 1}
- pause: 2s
- forbidden: []
- wait: {object: PersistentVolumeClaim/c, phase: Bound}

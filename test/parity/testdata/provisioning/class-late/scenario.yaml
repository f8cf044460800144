# The class is created after its claim.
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
- pause: 2s
- create:
  - apiVersion: storage.k8s.io/v1
    kind: StorageClass
    metadata: {name: $NS-sc}
    provisioner: $DRIVER
    volumeBindingMode: Immediate
    reclaimPolicy: Delete
- wait: {object: PersistentVolumeClaim/c, phase: Bound}

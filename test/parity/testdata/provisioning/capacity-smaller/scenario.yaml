# The driver's first volume is smaller than requested.
driver:
  answers:
  - {method: CreateVolume, capacity: 1000, times: 1}
objects:
- apiVersion: storage.k8s.io/v1
  kind: StorageClass
  metadata: {name: $NS-sc}
  provisioner: $DRIVER
  volumeBindingMode: Immediate
  reclaimPolicy: Delete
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
quiet: 5s

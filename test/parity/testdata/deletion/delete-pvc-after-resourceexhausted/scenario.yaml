# A claim is deleted while CreateVolume fails with ResourceExhausted. Then the driver recovers.
driver:
  answers:
  - {method: CreateVolume, code: ResourceExhausted}
args: [--retry-interval-max=1s]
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
- wait: {calls: CreateVolume, count: 2}
- delete: PersistentVolumeClaim/c
- wait: {gone: PersistentVolumeClaim/c}
- pause: 5s # A retry that began before the deletion must still fail.
- answers: []
quiet: 5s

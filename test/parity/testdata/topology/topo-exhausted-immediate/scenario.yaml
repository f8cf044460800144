# With topology and immediate binding, the driver is full twice.
driver:
  topology: true
  answers:
  - {method: CreateVolume, code: ResourceExhausted, times: 2}
include: four-nodes.yaml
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
- wait: {object: PersistentVolumeClaim/c, phase: Bound}

# The driver rejects the parameters until the class is replaced.
driver:
  answers:
  - method: CreateVolume
    parameters: {good: '1'}
  - {method: CreateVolume, code: InvalidArgument}
args: [--retry-interval-max=60s]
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
- delete: StorageClass/$NS-sc
- pause: 0.3s
- create:
  - apiVersion: storage.k8s.io/v1
    kind: StorageClass
    metadata: {name: $NS-sc}
    provisioner: $DRIVER
    volumeBindingMode: Immediate
    reclaimPolicy: Delete
    parameters: {good: '1'}
- wait: {object: PersistentVolumeClaim/c, phase: Bound}

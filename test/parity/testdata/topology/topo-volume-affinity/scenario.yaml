# The driver returns two segments with different keys.
driver:
  topology: true
  answers:
  - method: CreateVolume
    topology:
    - {topology.$DRIVER/zone: z-a, topology.$DRIVER/rack: r-1}
    - {topology.$DRIVER/zone: z-b}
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
- wait: {object: PersistentVolumeClaim/c, phase: Bound}

# One zone is full, and another has a maximum volume size.
driver:
  topology: true
  capabilities: [CREATE_DELETE_VOLUME, GET_CAPACITY]
  capacity: 10Gi
  answers:
  - method: GetCapacity
    segment: {topology.$DRIVER/zone: z-b}
    capacity: 0
  - method: GetCapacity
    segment: {topology.$DRIVER/zone: z-c}
    capacity: 7Gi
    maximumVolumeSize: 1Gi
args:
- --enable-capacity
- --capacity-ownerref-level=-1
- --capacity-poll-interval=2s
- --kube-api-capacity-qps=50
- --kube-api-capacity-burst=50
include: four-nodes.yaml
objects:
- apiVersion: storage.k8s.io/v1
  kind: StorageClass
  metadata: {name: $NS-sc}
  provisioner: $DRIVER
  volumeBindingMode: WaitForFirstConsumer
  reclaimPolicy: Delete
steps:
- wait: {kind: CSIStorageCapacity, count: 4}

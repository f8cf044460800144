# The only node of a segment is removed while no sidecar runs.
driver:
  topology: true
  capabilities: [CREATE_DELETE_VOLUME, GET_CAPACITY]
  capacity: 10Gi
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
- sidecar: kill
- delete: CSINode/$NS-n2
- delete: Node/$NS-n2
- sidecar: start
- wait: {kind: CSIStorageCapacity, count: 3}

# The sidecar is killed and restarted after it has published capacity.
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
- sidecar: start
- pause: 4s
- wait: {kind: CSIStorageCapacity, count: 4}

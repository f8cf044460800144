# In node deployment, capacity is published.
driver:
  topology: true
  capabilities: [CREATE_DELETE_VOLUME, GET_CAPACITY]
  capacity: 10Gi
  nodeID: n1
  nodeSegment: {topology.$DRIVER/zone: z-b}
args:
- --node-deployment
- --node-deployment-base-delay=300ms
- --node-deployment-max-delay=600ms
- --enable-capacity
- --capacity-ownerref-level=-1
- --capacity-poll-interval=2s
- --kube-api-capacity-qps=50
- --kube-api-capacity-burst=50
env: [NODE_NAME=$NS-n1, POD_NAME=p]
objects:
- apiVersion: storage.k8s.io/v1
  kind: StorageClass
  metadata: {name: $NS-sc}
  provisioner: $DRIVER
  volumeBindingMode: WaitForFirstConsumer
  reclaimPolicy: Delete
steps:
- wait: {kind: CSIStorageCapacity, count: 1}

# In node deployment, the class does not allow the node's zone.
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
env: [NODE_NAME=$NS-n1, POD_NAME=p]
objects:
- apiVersion: storage.k8s.io/v1
  kind: StorageClass
  metadata: {name: $NS-sc}
  provisioner: $DRIVER
  volumeBindingMode: Immediate
  reclaimPolicy: Delete
  allowedTopologies:
  - matchLabelExpressions:
    - key: topology.$DRIVER/zone
      values: [z-a]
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
quiet: 3s

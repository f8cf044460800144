# In node deployment, NodeGetInfo fails.
difference: The driver fails to report its name, capabilities or node
driver:
  topology: true
  capabilities: [CREATE_DELETE_VOLUME, GET_CAPACITY]
  capacity: 10Gi
  nodeID: n1
  nodeSegment: {topology.$DRIVER/zone: z-b}
  answers:
  - {method: NodeGetInfo, code: Unimplemented}
args:
- --node-deployment
- --node-deployment-base-delay=300ms
- --node-deployment-max-delay=600ms
env: [NODE_NAME=$NS-n1]
steps:
- pause: 2s

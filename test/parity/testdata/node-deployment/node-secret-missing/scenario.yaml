# In node deployment, the Secret of a claim with immediate binding is missing.
difference: The PVC's Secret is missing, or the PVC is for a volume populator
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
env: [NODE_NAME=$NS-n1]
objects:
- apiVersion: storage.k8s.io/v1
  kind: StorageClass
  metadata: {name: $NS-sc}
  provisioner: $DRIVER
  parameters:
    csi.storage.k8s.io/provisioner-secret-name: s
    csi.storage.k8s.io/provisioner-secret-namespace: $NS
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

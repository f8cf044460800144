# In node deployment, a claim with immediate binding clones one of another node.
difference: The source of a clone is on another node
driver:
  topology: true
  capabilities: [CREATE_DELETE_VOLUME, GET_CAPACITY, CLONE_VOLUME]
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
- apiVersion: v1
  kind: PersistentVolume
  metadata:
    name: $NS-pv
    annotations: {pv.kubernetes.io/provisioned-by: $DRIVER}
  spec:
    capacity: {storage: 1Gi}
    accessModes: [ReadWriteOnce]
    persistentVolumeReclaimPolicy: Delete
    storageClassName: $NS-sc
    claimRef: {namespace: $NS, name: src}
    nodeAffinity:
      required:
        nodeSelectorTerms:
        - matchExpressions:
          - key: topology.$DRIVER/zone
            operator: In
            values: [z-a]
    csi: {driver: $DRIVER, volumeHandle: vol-pv}
steps:
- create:
  - apiVersion: v1
    kind: PersistentVolumeClaim
    metadata: {name: src}
    spec:
      storageClassName: $NS-sc
      accessModes: [ReadWriteOnce]
      resources:
        requests: {storage: 1Gi}
      volumeName: $NS-pv
- wait: {object: PersistentVolumeClaim/src, phase: Bound}
- create:
  - apiVersion: v1
    kind: PersistentVolumeClaim
    metadata: {name: c}
    spec:
      storageClassName: $NS-sc
      accessModes: [ReadWriteOnce]
      resources:
        requests: {storage: 1Gi}
      dataSource: {kind: PersistentVolumeClaim, name: src}
- pause: 3s

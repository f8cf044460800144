# In node deployment, a volume of another node is released.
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
steps:
- create:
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
      csi: {driver: $DRIVER, volumeHandle: vol-hand}
      nodeAffinity:
        required:
          nodeSelectorTerms:
          - matchExpressions:
            - key: topology.$DRIVER/zone
              operator: In
              values: [z-other]
  - apiVersion: v1
    kind: PersistentVolumeClaim
    metadata: {name: c}
    spec:
      storageClassName: $NS-sc
      accessModes: [ReadWriteOnce]
      resources:
        requests: {storage: 1Gi}
      volumeName: $NS-pv
- wait: {object: PersistentVolumeClaim/c, phase: Bound}
- pause: 2.5s
- delete: PersistentVolumeClaim/c
- wait: {gone: PersistentVolumeClaim/c}
quiet: 2.5s

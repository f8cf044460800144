# Volumes with affinities that no driver returns are deleted, long before the next poll.
difference: Refreshing capacity after a volume is deleted
driver:
  topology: true
  capabilities: [CREATE_DELETE_VOLUME, GET_CAPACITY]
  capacity: 10Gi
args:
- --enable-capacity
- --capacity-ownerref-level=-1
- --capacity-poll-interval=1h
- --kube-api-capacity-qps=50
- --kube-api-capacity-burst=50
objects:
- apiVersion: storage.k8s.io/v1
  kind: StorageClass
  metadata: {name: $NS-sc}
  provisioner: $DRIVER
  volumeBindingMode: WaitForFirstConsumer
- apiVersion: storage.k8s.io/v1
  kind: StorageClass
  metadata: {name: $NS-second}
  provisioner: $DRIVER
  volumeBindingMode: WaitForFirstConsumer
  parameters: {tier: slow}
- apiVersion: v1
  kind: Node
  metadata:
    name: $NS-n0
    labels: {topology.$DRIVER/zone: z-a}
- apiVersion: storage.k8s.io/v1
  kind: CSINode
  metadata: {name: $NS-n0}
  spec:
    drivers:
    - name: $DRIVER
      nodeID: $NS-n0
      topologyKeys: [topology.$DRIVER/zone]
- apiVersion: v1
  kind: Node
  metadata:
    name: $NS-n1
    labels: {topology.$DRIVER/zone: z-b}
- apiVersion: storage.k8s.io/v1
  kind: CSINode
  metadata: {name: $NS-n1}
  spec:
    drivers:
    - name: $DRIVER
      nodeID: $NS-n1
      topologyKeys: [topology.$DRIVER/zone]
steps:
- wait: {kind: CSIStorageCapacity, count: 4}
- pause: 2s
- answers:
  - {method: GetCapacity, capacity: 3Gi}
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
      claimRef: {namespace: $NS, name: gone, uid: 00000000-0000-0000-0000-000000000001}
      nodeAffinity:
        required:
          nodeSelectorTerms:
          - matchExpressions:
            - key: topology.$DRIVER/zone
              operator: In
              values: [z-b, z-c]
          - matchExpressions:
            - key: topology.$DRIVER/zone
              operator: NotIn
              values: [z-a]
          - matchFields:
            - key: metadata.name
              operator: In
              values: [$NS-n1]
      csi: {driver: $DRIVER, volumeHandle: vol-pv}
- wait: {kind: PersistentVolume, count: 0}

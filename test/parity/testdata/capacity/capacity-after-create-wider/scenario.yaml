# A volume is created for a whole zone of several racks, long before the next poll.
difference: Refreshing capacity after a volume is created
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
include: four-nodes.yaml
objects:
- apiVersion: storage.k8s.io/v1
  kind: StorageClass
  metadata: {name: $NS-sc}
  provisioner: $DRIVER
  volumeBindingMode: WaitForFirstConsumer
steps:
- wait: {kind: CSIStorageCapacity, count: 4}
- pause: 2s
- answers:
  - {method: GetCapacity, capacity: 3Gi}
  - method: CreateVolume
    topology:
    - {topology.$DRIVER/zone: z-a}
- create:
  - apiVersion: v1
    kind: PersistentVolumeClaim
    metadata:
      name: c
      annotations: {volume.kubernetes.io/selected-node: $NS-n0}
    spec:
      storageClassName: $NS-sc
      accessModes: [ReadWriteOnce]
      resources:
        requests: {storage: 1Gi}
- wait: {object: PersistentVolumeClaim/c, phase: Bound}

# Capacity is enabled for a driver that does not report it.
difference: The driver rejects GetCapacity
driver: {topology: true}
args:
- --enable-capacity
- --capacity-ownerref-level=-1
- --capacity-poll-interval=2s
- --kube-api-capacity-qps=50
- --kube-api-capacity-burst=50
objects:
- apiVersion: storage.k8s.io/v1
  kind: StorageClass
  metadata: {name: $NS-sc}
  provisioner: $DRIVER
  volumeBindingMode: WaitForFirstConsumer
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
steps:
- wait: {calls: GetCapacity, count: 1}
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

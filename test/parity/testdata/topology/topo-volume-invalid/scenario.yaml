# The driver returns a segment that is no valid label.
difference: The API server rejects the PV
driver:
  topology: true
  answers:
  - method: CreateVolume
    topology:
    - {not a key: z-a}
objects:
- apiVersion: storage.k8s.io/v1
  kind: StorageClass
  metadata: {name: $NS-sc}
  provisioner: $DRIVER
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
- create:
  - apiVersion: v1
    kind: PersistentVolumeClaim
    metadata: {name: c}
    spec:
      storageClassName: $NS-sc
      accessModes: [ReadWriteOnce]
      resources:
        requests: {storage: 1Gi}
- wait: {calls: CreateVolume, count: 1}
- pause: 2s

# A node has the label of a zone, but not the driver.
difference: A node has topology labels, but doesn't run the driver
driver: {topology: true}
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
- wait: {object: PersistentVolumeClaim/c, phase: Bound}
- create:
  - apiVersion: v1
    kind: PersistentVolumeClaim
    metadata:
      name: selected
      annotations: {volume.kubernetes.io/selected-node: $NS-n0}
    spec:
      storageClassName: $NS-sc
      accessModes: [ReadWriteOnce]
      resources:
        requests: {storage: 1Gi}
- wait: {object: PersistentVolumeClaim/selected, phase: Bound}

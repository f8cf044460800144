# The first node comes after the claim has failed.
driver:
  topology: true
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
    kind: PersistentVolumeClaim
    metadata: {name: c}
    spec:
      storageClassName: $NS-sc
      accessModes: [ReadWriteOnce]
      resources:
        requests: {storage: 1Gi}
- wait: {object: PersistentVolumeClaim/c, event: ProvisioningFailed}
- create:
  - apiVersion: v1
    kind: Node
    metadata:
      name: $NS-n0
      labels: {topology.$DRIVER/zone: a, kubernetes.io/hostname: $NS-n0}
  - apiVersion: storage.k8s.io/v1
    kind: CSINode
    metadata: {name: $NS-n0}
    spec:
      drivers:
      - name: $DRIVER
        nodeID: $NS-n0
        topologyKeys: [topology.$DRIVER/zone]

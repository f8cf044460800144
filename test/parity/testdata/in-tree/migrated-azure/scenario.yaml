# A claim of the in-tree plugin for Azure disks is provisioned and deleted.
driver:
  name: disk.csi.azure.com
  topology: true
  capabilities: [CREATE_DELETE_VOLUME]
  idPrefix: /subscriptions/s1/resourceGroups/g1/providers/Microsoft.Compute/disks/
objects:
- apiVersion: storage.k8s.io/v1
  kind: StorageClass
  metadata: {name: $NS-sc}
  provisioner: kubernetes.io/azure-disk
  volumeBindingMode: Immediate
  reclaimPolicy: Delete
  parameters: {skuName: Premium_LRS, kind: managed}
- apiVersion: v1
  kind: Node
  metadata:
    name: $NS-n0
    labels:
      topology.kubernetes.io/zone: us-east-1a
      topology.disk.csi.azure.com/zone: us-east-1a
      kubernetes.io/hostname: $NS-n0
- apiVersion: storage.k8s.io/v1
  kind: CSINode
  metadata: {name: $NS-n0}
  spec:
    drivers:
    - name: disk.csi.azure.com
      nodeID: $NS-n0
      topologyKeys: [topology.disk.csi.azure.com/zone]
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
- delete: PersistentVolumeClaim/c
- wait: {gone: PersistentVolumeClaim/c}
- wait: {kind: PersistentVolume, count: 0}

# A claim of the in-tree plugin for GCE disks is provisioned and deleted.
driver:
  name: pd.csi.storage.gke.io
  topology: true
  capabilities: [CREATE_DELETE_VOLUME]
  idPrefix: projects/UNSPECIFIED/zones/us-east-1a/disks/
objects:
- apiVersion: storage.k8s.io/v1
  kind: StorageClass
  metadata: {name: $NS-sc}
  provisioner: kubernetes.io/gce-pd
  volumeBindingMode: Immediate
  reclaimPolicy: Delete
  parameters: {type: pd-ssd, replication-type: none}
- apiVersion: v1
  kind: Node
  metadata:
    name: $NS-n0
    labels:
      topology.kubernetes.io/zone: us-east-1a
      topology.gke.io/zone: us-east-1a
      kubernetes.io/hostname: $NS-n0
- apiVersion: storage.k8s.io/v1
  kind: CSINode
  metadata: {name: $NS-n0}
  spec:
    drivers:
    - name: pd.csi.storage.gke.io
      nodeID: $NS-n0
      topologyKeys: [topology.gke.io/zone]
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

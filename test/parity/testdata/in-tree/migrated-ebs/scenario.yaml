# A claim of the in-tree plugin for EBS is provisioned and deleted.
driver:
  name: ebs.csi.aws.com
  topology: true
  capabilities: [CREATE_DELETE_VOLUME]
  idPrefix: vol-
objects:
- apiVersion: storage.k8s.io/v1
  kind: StorageClass
  metadata: {name: $NS-sc}
  provisioner: kubernetes.io/aws-ebs
  volumeBindingMode: Immediate
  reclaimPolicy: Delete
  parameters: {type: gp3, fsType: ext4, iopsPerGB: '10'}
- apiVersion: v1
  kind: Node
  metadata:
    name: $NS-n0
    labels:
      topology.kubernetes.io/zone: us-east-1a
      topology.ebs.csi.aws.com/zone: us-east-1a
      kubernetes.io/hostname: $NS-n0
- apiVersion: storage.k8s.io/v1
  kind: CSINode
  metadata: {name: $NS-n0}
  spec:
    drivers:
    - name: ebs.csi.aws.com
      nodeID: $NS-n0
      topologyKeys: [topology.ebs.csi.aws.com/zone]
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

# Claims with a selected node have a class that allows any topology.
driver:
  topology: true
args: [--strict-topology=true, --immediate-topology=true]
include: four-nodes.yaml
objects:
- apiVersion: storage.k8s.io/v1
  kind: StorageClass
  metadata: {name: $NS-sc}
  provisioner: $DRIVER
  volumeBindingMode: WaitForFirstConsumer
  reclaimPolicy: Delete
steps:
- create:
  - apiVersion: v1
    kind: PersistentVolumeClaim
    metadata:
      name: web-2
      annotations: {volume.kubernetes.io/selected-node: $NS-n1}
    spec:
      storageClassName: $NS-sc
      accessModes: [ReadWriteOnce]
      resources:
        requests: {storage: 1Gi}
  - apiVersion: v1
    kind: PersistentVolumeClaim
    metadata:
      name: c
      annotations: {volume.kubernetes.io/selected-node: $NS-n1}
    spec:
      storageClassName: $NS-sc
      accessModes: [ReadWriteOnce]
      resources:
        requests: {storage: 1Gi}

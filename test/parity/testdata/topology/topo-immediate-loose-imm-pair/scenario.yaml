# Claims with immediate binding have a class that allows two racks of one zone.
driver:
  topology: true
args: [--strict-topology=false, --immediate-topology=true]
include: four-nodes.yaml
objects:
- apiVersion: storage.k8s.io/v1
  kind: StorageClass
  metadata: {name: $NS-sc}
  provisioner: $DRIVER
  volumeBindingMode: Immediate
  reclaimPolicy: Delete
  allowedTopologies:
  - matchLabelExpressions:
    - key: topology.$DRIVER/zone
      values: [z-b]
    - key: topology.$DRIVER/rack
      values: [r-1, r-9]
steps:
- create:
  - apiVersion: v1
    kind: PersistentVolumeClaim
    metadata: {name: web-0}
    spec:
      storageClassName: $NS-sc
      accessModes: [ReadWriteOnce]
      resources:
        requests: {storage: 1Gi}
  - apiVersion: v1
    kind: PersistentVolumeClaim
    metadata: {name: web-1}
    spec:
      storageClassName: $NS-sc
      accessModes: [ReadWriteOnce]
      resources:
        requests: {storage: 1Gi}
  - apiVersion: v1
    kind: PersistentVolumeClaim
    metadata: {name: x}
    spec:
      storageClassName: $NS-sc
      accessModes: [ReadWriteOnce]
      resources:
        requests: {storage: 1Gi}

# A claim has a data source that only a populator knows.
difference: PVCs for volume populators
objects:
- apiVersion: storage.k8s.io/v1
  kind: StorageClass
  metadata: {name: $NS-sc}
  provisioner: $DRIVER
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
      dataSourceRef: {apiGroup: example.com, kind: Image, name: base}
- wait: {object: PersistentVolumeClaim/c, event: Provisioning}

# A claim is being deleted, and held by a finalizer, when the sidecar first sees it.
difference: A PVC that is already Terminating
objects:
- apiVersion: storage.k8s.io/v1
  kind: StorageClass
  metadata: {name: $NS-sc}
  provisioner: $DRIVER
steps:
- sidecar: kill
- create:
  - apiVersion: v1
    kind: PersistentVolumeClaim
    metadata:
      name: c
      finalizers: [example.com/hold]
    spec:
      storageClassName: $NS-sc
      accessModes: [ReadWriteOnce]
      resources:
        requests: {storage: 1Gi}
- delete: PersistentVolumeClaim/c
- sidecar: start
- pause: 3s

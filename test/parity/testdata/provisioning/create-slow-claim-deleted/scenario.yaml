# A claim is deleted during a slow CreateVolume. A finalizer keeps it Terminating until the volume is saved, because
# ProvisioningSucceeded is recorded only if the claim still exists.
driver:
  answers:
  - {method: CreateVolume, lag: 4s, times: 1}
objects:
- apiVersion: storage.k8s.io/v1
  kind: StorageClass
  metadata: {name: $NS-sc}
  provisioner: $DRIVER
steps:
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
- wait: {object: PersistentVolumeClaim/c, event: Provisioning}
- pause: 1s
- delete: PersistentVolumeClaim/c
- wait: {object: PersistentVolumeClaim/c, event: ProvisioningSucceeded}
- patch:
    apiVersion: v1
    kind: PersistentVolumeClaim
    metadata: {name: c, finalizers: null}
- wait: {calls: DeleteVolume, count: 1}
- wait: {kind: PersistentVolume, count: 0}

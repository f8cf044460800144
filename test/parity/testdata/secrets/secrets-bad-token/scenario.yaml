# The name of a Secret has an unknown placeholder.
objects:
- apiVersion: storage.k8s.io/v1
  kind: StorageClass
  metadata: {name: $NS-sc}
  provisioner: $DRIVER
  volumeBindingMode: Immediate
  reclaimPolicy: Delete
  parameters:
    csi.storage.k8s.io/provisioner-secret-name: ${pvc.foo}
    csi.storage.k8s.io/provisioner-secret-namespace: x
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

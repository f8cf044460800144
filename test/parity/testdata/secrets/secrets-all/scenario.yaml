# A class names Secrets for the different operations.
objects:
- apiVersion: storage.k8s.io/v1
  kind: StorageClass
  metadata: {name: $NS-sc}
  provisioner: $DRIVER
  volumeBindingMode: Immediate
  reclaimPolicy: Delete
  parameters:
    csi.storage.k8s.io/provisioner-secret-name: provisioner
    csi.storage.k8s.io/provisioner-secret-namespace: $NS
    csi.storage.k8s.io/controller-publish-secret-name: controller-publish
    csi.storage.k8s.io/controller-publish-secret-namespace: $NS
    csi.storage.k8s.io/node-stage-secret-name: node-stage
    csi.storage.k8s.io/node-stage-secret-namespace: $NS
    csi.storage.k8s.io/node-publish-secret-name: node-publish
    csi.storage.k8s.io/node-publish-secret-namespace: $NS
    csi.storage.k8s.io/controller-expand-secret-name: controller-expand
    csi.storage.k8s.io/controller-expand-secret-namespace: $NS
    csi.storage.k8s.io/node-expand-secret-name: node-expand
    csi.storage.k8s.io/node-expand-secret-namespace: $NS
    csi.storage.k8s.io/controller-modify-secret-name: controller-modify
    csi.storage.k8s.io/controller-modify-secret-namespace: $NS
- apiVersion: v1
  kind: Secret
  metadata: {name: provisioner}
  stringData: {user: u, key: k}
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

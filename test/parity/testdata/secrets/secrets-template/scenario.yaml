# Names and namespaces of Secrets have placeholders.
objects:
- apiVersion: storage.k8s.io/v1
  kind: StorageClass
  metadata: {name: $NS-sc}
  provisioner: $DRIVER
  volumeBindingMode: Immediate
  reclaimPolicy: Delete
  parameters:
    csi.storage.k8s.io/provisioner-secret-name: ${pvc.annotations['example.com/s']}
    csi.storage.k8s.io/provisioner-secret-namespace: ${pvc.namespace}
    csi.storage.k8s.io/node-stage-secret-name: s-${pvc.name}-${pv.name}
    csi.storage.k8s.io/node-stage-secret-namespace: ${pvc.namespace}
    csi.storage.k8s.io/node-publish-secret-name: x
    csi.storage.k8s.io/node-publish-secret-namespace: ${pv.name}
- apiVersion: v1
  kind: Secret
  metadata: {name: annsec}
  stringData: {user: u, key: k}
steps:
- create:
  - apiVersion: v1
    kind: PersistentVolumeClaim
    metadata:
      name: c
      annotations: {example.com/s: annsec}
    spec:
      storageClassName: $NS-sc
      accessModes: [ReadWriteOnce]
      resources:
        requests: {storage: 1Gi}
- wait: {object: PersistentVolumeClaim/c, phase: Bound}
- delete: PersistentVolumeClaim/c
- wait: {gone: PersistentVolumeClaim/c}
- wait: {kind: PersistentVolume, count: 0}

# The driver returns an ID that the in-tree plugin for GCE disks cannot express.
difference: A volume ID that can't be translated for an in-tree StorageClass
driver: {name: pd.csi.storage.gke.io}
endless: true
objects:
- apiVersion: storage.k8s.io/v1
  kind: StorageClass
  metadata: {name: $NS-sc}
  provisioner: kubernetes.io/gce-pd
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
- pause: 2s

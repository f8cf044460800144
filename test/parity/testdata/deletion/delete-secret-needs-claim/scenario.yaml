# The class of a released volume takes the name of the Secret from an annotation of the claim.
difference: The Secret's name depends on annotations of the deleted PVC
objects:
- apiVersion: storage.k8s.io/v1
  kind: StorageClass
  metadata: {name: $NS-sc}
  provisioner: $DRIVER
  parameters:
    csi.storage.k8s.io/provisioner-secret-name: ${pvc.annotations['s']}
    csi.storage.k8s.io/provisioner-secret-namespace: $NS
steps:
- create:
  - apiVersion: v1
    kind: PersistentVolume
    metadata:
      name: $NS-pv
      annotations: {pv.kubernetes.io/provisioned-by: $DRIVER}
    spec:
      capacity: {storage: 1Gi}
      accessModes: [ReadWriteOnce]
      persistentVolumeReclaimPolicy: Delete
      storageClassName: $NS-sc
      claimRef: {namespace: $NS, name: gone, uid: 00000000-0000-0000-0000-000000000001}
      csi: {driver: $DRIVER, volumeHandle: vol-pv}
- pause: 3s

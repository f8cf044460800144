objects:
- apiVersion: v1
  kind: PersistentVolume
  metadata:
    annotations:
      pv.kubernetes.io/bound-by-controller: "yes"
      pv.kubernetes.io/provisioned-by: $DRIVER
    finalizers:
    - external-provisioner.volume.kubernetes.io/finalizer
    - kubernetes.io/pv-protection
    name: $NS-pv
  spec:
    accessModes:
    - ReadWriteOnce
    capacity:
      storage: 1Gi
    claimRef:
      apiVersion: v1
      kind: PersistentVolumeClaim
      name: c
      namespace: $NS
      uid: $UID(c)
    csi:
      driver: $DRIVER
      volumeHandle: vol-hand
    nodeAffinity:
      required:
        nodeSelectorTerms:
        - matchExpressions:
          - key: topology.$DRIVER/zone
            operator: In
            values:
            - z-other
    persistentVolumeReclaimPolicy: Delete
    storageClassName: $NS-sc
    volumeMode: Filesystem
  status:
    phase: Released
sidecar: running

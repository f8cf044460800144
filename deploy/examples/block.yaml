# A PVC that is a block device.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: block
  namespace: team-a
spec:
  storageClassName: example-now
  accessModes: [ReadWriteOnce]
  resources:
    requests:
      storage: 1Gi
  volumeMode: Block

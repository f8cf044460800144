# A PVC with a file system.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data
  namespace: team-a
spec:
  storageClassName: example-now
  accessModes: [ReadWriteOnce]
  resources:
    requests:
      storage: 1Gi

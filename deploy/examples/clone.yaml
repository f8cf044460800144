apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: clone
  namespace: team-a
spec:
  storageClassName: example-now
  accessModes: [ReadWriteOnce]
  resources:
    requests:
      storage: 1Gi
  dataSource:
    kind: PersistentVolumeClaim
    name: data

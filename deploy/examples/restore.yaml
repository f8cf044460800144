# Restores the VolumeSnapshot of snapshot.yaml.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: restored
  namespace: team-a
spec:
  storageClassName: example-now
  accessModes: [ReadWriteOnce]
  resources:
    requests:
      storage: 1Gi
  dataSource:
    apiGroup: snapshot.storage.k8s.io
    kind: VolumeSnapshot
    name: nightly

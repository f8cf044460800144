# A PVC with attributes that can change later.
apiVersion: storage.k8s.io/v1
kind: VolumeAttributesClass
metadata:
  name: example-fast
driverName: csi.example.com
parameters:
  iops: "5000"
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: fast
  namespace: team-a
spec:
  storageClassName: example-now
  accessModes: [ReadWriteOnce]
  resources:
    requests:
      storage: 1Gi
  volumeAttributesClassName: example-fast

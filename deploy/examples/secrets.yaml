# Replace both mentions of the namespace default with that of the driver. A Secret there outlasts the namespace of the PVC.
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: example-tenant
provisioner: csi.example.com
parameters:
  csi.storage.k8s.io/provisioner-secret-name: ${pvc.namespace}
  csi.storage.k8s.io/provisioner-secret-namespace: default
  csi.storage.k8s.io/node-stage-secret-name: ${pvc.name}-key
  csi.storage.k8s.io/node-stage-secret-namespace: ${pvc.namespace}
---
apiVersion: v1
kind: Secret
metadata:
  name: team-a
  namespace: default
stringData:
  password: change-me
---
apiVersion: v1
kind: Secret
metadata:
  name: private-key
  namespace: team-a
stringData:
  passphrase: change-me
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: private
  namespace: team-a
spec:
  storageClassName: example-tenant
  accessModes: [ReadWriteOnce]
  resources:
    requests:
      storage: 1Gi

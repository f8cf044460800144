# Replace csi.example.com with the name of your driver.
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: example-now
provisioner: csi.example.com
volumeBindingMode: Immediate
reclaimPolicy: Delete
parameters:
  csi.storage.k8s.io/fstype: ext4
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: example-late
provisioner: csi.example.com
volumeBindingMode: WaitForFirstConsumer

# A claim of this class that is created again within three days gets its volume back. So deleting it does not reset it.
# The sidecar needs rbac-rebind.yaml.
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: example-rebind
  annotations:
    provisioner.storage.kubernetes.io/rebind: "true"
    provisioner.storage.kubernetes.io/delete-delay: 72h
provisioner: csi.example.com

# A claim of this class that is created again within three days gets its volume back. So deleting it does not reset it.
# Once the class exists, `csi-provisioner check deploy/NAME -n NAMESPACE --print-rights` prints the rights that the sidecar needs for it.
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: example-rebind
  annotations:
    provisioner.storage.kubernetes.io/rebind: "true"
    provisioner.storage.kubernetes.io/delete-delay: 72h
    # Scratch and backup claims, which these kinds control, get no delay. Otherwise each backup leaves a copy for three days.
    provisioner.storage.kubernetes.io/temporary-owners: Pod,DataUpload,ReplicationSource
provisioner: csi.example.com

apiVersion: v1
kind: Namespace
metadata:
  name: csi-provisioner
  labels:
    # Change "warn" to "enforce" if all pods of your driver in this namespace pass.
    pod-security.kubernetes.io/warn: restricted

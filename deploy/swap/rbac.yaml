# For the Leases that record CreateVolume operations, and for the leader lease.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: csi-provisioner-leases
  labels:
    app.kubernetes.io/name: csi-provisioner-leases
rules:
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  verbs: [get, list, watch, create, update, delete]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: csi-provisioner-leases
  labels:
    app.kubernetes.io/name: csi-provisioner-leases
subjects:
- kind: ServiceAccount
  name: set-by-kustomize
roleRef:
  kind: Role
  name: csi-provisioner-leases
  apiGroup: rbac.authorization.k8s.io

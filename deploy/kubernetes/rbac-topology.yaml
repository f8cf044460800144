# For drivers with the capability VOLUME_ACCESSIBILITY_CONSTRAINTS, and for --enable-capacity with any driver. With
# --node-deployment only get on nodes is used, and only for labels that are no topology keys of the driver.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: external-provisioner-runner-topology
rules:
- apiGroups: [""]
  resources: [nodes]
  verbs: [get, list, watch]
- apiGroups: [storage.k8s.io]
  resources: [csinodes]
  verbs: [get, list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: csi-provisioner-role-topology
subjects:
- kind: ServiceAccount
  name: csi-provisioner
  namespace: default
roleRef:
  kind: ClusterRole
  name: external-provisioner-runner-topology
  apiGroup: rbac.authorization.k8s.io

# For StorageClasses with provisioner.storage.kubernetes.io/rebind: "true". A volume that is older than its namespace is given to no claim.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: external-provisioner-runner-rebind
rules:
- apiGroups: [""]
  resources: [namespaces]
  verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: csi-provisioner-role-rebind
subjects:
- kind: ServiceAccount
  name: csi-provisioner
  namespace: default
roleRef:
  kind: ClusterRole
  name: external-provisioner-runner-rebind
  apiGroup: rbac.authorization.k8s.io

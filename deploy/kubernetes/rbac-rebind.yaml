# For StorageClasses with provisioner.storage.kubernetes.io/rebind: "true". A volume that is older than its namespace is given to no claim.
# This binds only the service account of rbac-base.yaml. For a chart or a second driver, apply the output of
# `csi-provisioner check deploy/NAME -n NAMESPACE --print-rights` instead: an edited copy would replace the first driver's binding.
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

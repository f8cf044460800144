# For StorageClasses that refer to secrets.
#
# The ClusterRoleBinding lets the sidecar read every secret in the cluster. If you know the namespaces of the secrets, replace it
# with a RoleBinding in each of them.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: external-provisioner-runner-secrets
  labels:
    app.kubernetes.io/component: secret-reader # lets `kubectl apply -l` create the role without the binding
rules:
- apiGroups: [""]
  resources: [secrets]
  verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: csi-provisioner-role-secrets
subjects:
- kind: ServiceAccount
  name: csi-provisioner
  namespace: default
roleRef:
  kind: ClusterRole
  name: external-provisioner-runner-secrets
  apiGroup: rbac.authorization.k8s.io

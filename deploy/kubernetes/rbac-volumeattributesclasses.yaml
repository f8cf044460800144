# For claims that name a VolumeAttributesClass (Kubernetes 1.34 and later, or the beta API).
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: external-provisioner-runner-volumeattributesclasses
rules:
- apiGroups: [storage.k8s.io]
  resources: [volumeattributesclasses]
  verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: csi-provisioner-role-volumeattributesclasses
subjects:
- kind: ServiceAccount
  name: csi-provisioner
  namespace: default
roleRef:
  kind: ClusterRole
  name: external-provisioner-runner-volumeattributesclasses
  apiGroup: rbac.authorization.k8s.io

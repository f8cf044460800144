# Prevents the deletion of attached volumes. Required for drivers with the capability PUBLISH_UNPUBLISH_VOLUME.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: external-provisioner-runner-attachments
rules:
- apiGroups: [storage.k8s.io]
  resources: [volumeattachments]
  verbs: [list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: csi-provisioner-role-attachments
subjects:
- kind: ServiceAccount
  name: csi-provisioner
  namespace: default
roleRef:
  kind: ClusterRole
  name: external-provisioner-runner-attachments
  apiGroup: rbac.authorization.k8s.io

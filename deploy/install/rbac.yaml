# The rights for all features, and all that the manifests of external-provisioner grant, so that a rollback needs no
# other role. For least privilege, use the files rbac-*.yaml in ../kubernetes instead.
#
# Don't name the ClusterRole or its binding csi-provisioner. Earlier builds granted all Secrets under that name, and an
# upgrade must leave that grant in place, or DeleteVolume would be called without its Secret.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: csi-provisioner-runner
  labels:
    app.kubernetes.io/name: csi-provisioner
rules:
- apiGroups: [""]
  resources: [persistentvolumes]
  verbs: [get, list, watch, create, patch, delete]
- apiGroups: [""]
  resources: [persistentvolumeclaims]
  verbs: [get, list, watch, update]
- apiGroups: [""]
  resources: [events]
  verbs: [list, watch, create, update, patch]
- apiGroups: [""]
  resources: [nodes]
  verbs: [get, list, watch]
- apiGroups: [storage.k8s.io]
  resources: [storageclasses, csinodes, volumeattachments]
  verbs: [get, list, watch]
- apiGroups: [storage.k8s.io]
  resources: [volumeattributesclasses]
  verbs: [get]
- apiGroups: [""]
  resources: [namespaces]
  verbs: [get]
# For `csi-provisioner check` and `status` in the container.
- apiGroups: [storage.k8s.io]
  resources: [csidrivers]
  verbs: [get, list]
- apiGroups: [snapshot.storage.k8s.io]
  resources: [volumesnapshots]
  verbs: [get, list, watch, update]
- apiGroups: [snapshot.storage.k8s.io]
  resources: [volumesnapshotcontents]
  verbs: [get, list]
- apiGroups: [gateway.networking.k8s.io]
  resources: [referencegrants]
  verbs: [get, list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: csi-provisioner-runner
  labels:
    app.kubernetes.io/name: csi-provisioner
subjects:
- kind: ServiceAccount
  name: csi-provisioner
  namespace: default # set by kustomize
roleRef:
  kind: ClusterRole
  name: csi-provisioner-runner
  apiGroup: rbac.authorization.k8s.io
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: csi-provisioner
rules:
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  verbs: [get, list, watch, create, update, delete]
- apiGroups: [storage.k8s.io]
  resources: [csistoragecapacities]
  verbs: [get, list, watch, create, update, patch, delete]
- apiGroups: [""]
  resources: [pods]
  verbs: [get]
- apiGroups: [apps]
  resources: [replicasets]
  verbs: [get]
# For Secrets in other namespaces, see docs/install.md. The driver's container gets the same rights as the sidecar.
- apiGroups: [""]
  resources: [secrets]
  verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: csi-provisioner
subjects:
- kind: ServiceAccount
  name: csi-provisioner
  namespace: default # set by kustomize
roleRef:
  kind: Role
  name: csi-provisioner
  apiGroup: rbac.authorization.k8s.io

# Permissions that every installation needs: to create, clone and delete volumes.
#
# Each other rbac-*.yaml adds the permissions for one feature, see docs/reference/rights.md. Replace the namespace "default" in all files
# with that of your driver.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: csi-provisioner
  namespace: default
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: external-provisioner-runner
rules:
# patch changes only the finalizer of csi-provisioner.
- apiGroups: [""]
  resources: [persistentvolumes]
  verbs: [get, list, watch, create, patch, delete]
# update changes only the finalizer on the source of a clone, and the selected node.
- apiGroups: [""]
  resources: [persistentvolumeclaims]
  verbs: [get, list, watch, update]
- apiGroups: [storage.k8s.io]
  resources: [storageclasses]
  verbs: [get, list, watch]
# list is only for `csi-provisioner explain` in the container.
- apiGroups: [""]
  resources: [events]
  verbs: [list, create, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: csi-provisioner-role
subjects:
- kind: ServiceAccount
  name: csi-provisioner
  namespace: default
roleRef:
  kind: ClusterRole
  name: external-provisioner-runner
  apiGroup: rbac.authorization.k8s.io
---
# For the Leases that record CreateVolume operations, in --leader-election-namespace or else the namespace of the pod. Without get,
# create and update, a volume may be orphaned if the process is killed during CreateVolume. Without list, the Leases are read one
# by one. Without delete, free Leases stay.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: external-provisioner-operations
  namespace: default
rules:
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  verbs: [get, list, create, update, delete]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: csi-provisioner-role-operations
  namespace: default
subjects:
- kind: ServiceAccount
  name: csi-provisioner
  namespace: default
roleRef:
  kind: Role
  name: external-provisioner-operations
  apiGroup: rbac.authorization.k8s.io

# Permissions for `kubectl csi-provisioner status`, `explain`, `check`, `deleted` and the list of `operations`. Bind this ClusterRole to users who are not
# administrators. It grants no writes and no access to secrets. The sidecar does not need it.
#
# Only as the sidecar's service account can `check` try to create a Lease, and see whether the Secret of a StorageClass exists. This role does
# not let anybody impersonate that account, which may delete volumes. So these two checks are Unknown.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: csi-provisioner-explain
rules:
- apiGroups: [""]
  resources: [persistentvolumeclaims, persistentvolumes]
  verbs: [get, list, watch]
# To show the last failure of an object, the pods that use a claim, and which quota prevents a claim; to read the sidecar's arguments.
- apiGroups: [""]
  resources: [events, pods, resourcequotas]
  verbs: [list]
- apiGroups: [storage.k8s.io]
  resources: [storageclasses]
  verbs: [list, watch]
# Drivers with VOLUME_ACCESSIBILITY_CONSTRAINTS.
- apiGroups: [""]
  resources: [nodes]
  verbs: [get, list, watch]
- apiGroups: [storage.k8s.io]
  resources: [csinodes]
  verbs: [get, list, watch]
# PersistentVolumes, and drivers with PUBLISH_UNPUBLISH_VOLUME.
- apiGroups: [storage.k8s.io]
  resources: [volumeattachments]
  verbs: [list, watch]
# Claims that are restored from a snapshot.
- apiGroups: [snapshot.storage.k8s.io]
  resources: [volumesnapshots, volumesnapshotcontents]
  verbs: [get]
# Claims with a VolumeAttributesClass.
- apiGroups: [storage.k8s.io]
  resources: [volumeattributesclasses]
  verbs: [get]
# The feature gate CrossNamespaceVolumeDataSource.
- apiGroups: [gateway.networking.k8s.io]
  resources: [referencegrants]
  verbs: [list, watch]
# To find the sidecar and operations in flight, also for `kubectl csi-provisioner operations`.
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  verbs: [list]
# To tell why a driver has no active sidecar.
- apiGroups: [apps]
  resources: [deployments, statefulsets, daemonsets]
  verbs: [list]
- apiGroups: [storage.k8s.io]
  resources: [csidrivers]
  verbs: [list]
# To tell why a Job has no pod.
- apiGroups: [batch]
  resources: [jobs]
  verbs: [get, list]
# To ask which permissions a sidecar lacks. A review stores nothing.
- apiGroups: [authorization.k8s.io]
  resources: [subjectaccessreviews]
  verbs: [create]
# For `deleted -A`, to find the namespaces that are being deleted. Without it, they are read one by one.
- apiGroups: [""]
  resources: [namespaces]
  verbs: [list]
# For `kubectl csi-provisioner check`. The age of a namespace also tells the other commands whether a claim gets an earlier volume.
- apiGroups: [apps]
  resources: [deployments, statefulsets, daemonsets]
  verbs: [get]
- apiGroups: [""]
  resources: [pods, serviceaccounts, namespaces]
  verbs: [get]
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  verbs: [get]
- apiGroups: [storage.k8s.io]
  resources: [csidrivers]
  verbs: [get]
- apiGroups: [storage.k8s.io]
  resources: [csistoragecapacities]
  verbs: [list]

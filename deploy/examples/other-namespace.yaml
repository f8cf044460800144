# Needs the feature gate CrossNamespaceVolumeDataSource, in Kubernetes and in csi-provisioner.
apiVersion: gateway.networking.k8s.io/v1beta1
kind: ReferenceGrant
metadata:
  name: restores-of-team-b
  namespace: team-a
spec:
  from:
    - {group: "", kind: PersistentVolumeClaim, namespace: team-b}
  to:
    - {group: snapshot.storage.k8s.io, kind: VolumeSnapshot, name: nightly}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: borrowed
  namespace: team-b
spec:
  storageClassName: example-now
  accessModes: [ReadWriteOnce]
  resources:
    requests:
      storage: 1Gi
  dataSourceRef:
    apiGroup: snapshot.storage.k8s.io
    kind: VolumeSnapshot
    namespace: team-a
    name: nightly

# Needs the snapshot controller, and a default VolumeSnapshotClass for the driver.
apiVersion: snapshot.storage.k8s.io/v1
kind: VolumeSnapshot
metadata:
  name: nightly
  namespace: team-a
spec:
  source:
    persistentVolumeClaimName: data

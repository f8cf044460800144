# Two drivers, one with the deprecated field for its service account, and a workload that is no sidecar.
apiVersion: apps/v1
kind: Deployment
metadata: {name: block, namespace: storage}
spec:
  template:
    spec:
      serviceAccountName: block
      containers: [{name: csi-provisioner, image: "registry.k8s.io/sig-storage/csi-provisioner:v6.3.0"}]
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: node, namespace: storage}
spec:
  template:
    spec:
      serviceAccountName: node
      containers: [{name: driver, image: driver}]
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: file, namespace: storage}
spec:
  template:
    spec:
      serviceAccount: file
      containers: [{name: csi-provisioner, image: "registry.k8s.io/sig-storage/csi-provisioner:v6.3.0"}]

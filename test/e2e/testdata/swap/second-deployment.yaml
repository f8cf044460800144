# Only one of three workloads has the container.
apiVersion: apps/v1
kind: Deployment
metadata: {name: controller}
spec:
  selector: {matchLabels: {app: controller}}
  template:
    metadata: {labels: {app: controller}}
    spec:
      serviceAccountName: csi-controller
      containers:
      - {name: csi-provisioner, image: "registry.k8s.io/sig-storage/csi-provisioner:v6.3.0", args: [--csi-address=/csi/csi.sock]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: second}
spec:
  selector: {matchLabels: {app: second}}
  template:
    metadata: {labels: {app: second}}
    spec:
      containers:
      - {name: nfs, image: "nfs-subdir-external-provisioner:v4", args: [--metrics-address, ":8080"]}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: local}
spec:
  selector: {matchLabels: {app: local}}
  template:
    metadata: {labels: {app: local}}
    spec:
      containers:
      - {name: provisioner, image: "local-volume-provisioner:v2"}

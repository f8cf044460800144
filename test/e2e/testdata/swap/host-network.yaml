# The controller shares the network of its node with the node plugin.
apiVersion: apps/v1
kind: Deployment
metadata: {name: controller}
spec:
  selector: {matchLabels: {app: controller}}
  template:
    metadata: {labels: {app: controller}}
    spec:
      serviceAccountName: csi-controller
      hostNetwork: true
      containers:
      - {name: csi-provisioner, image: "registry.k8s.io/sig-storage/csi-provisioner:v6.3.0", args: [--csi-address=/csi/csi.sock]}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: node}
spec:
  selector: {matchLabels: {app: node}}
  template:
    metadata: {labels: {app: node}}
    spec:
      hostNetwork: true
      containers:
      - {name: driver, image: driver, args: ["--http-endpoint=:8080"]}

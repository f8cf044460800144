# No proxy forwards to the sidecar. One has a port that begins like the sidecar's, and the other is in another pod.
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
      - {name: csi-provisioner, image: vendor/sidecar, args: ["--http-endpoint=localhost:820"]}
      - {name: driver-proxy, image: kube-rbac-proxy, args: ["--upstream=http://127.0.0.1:8201/"]}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: node}
spec:
  selector: {matchLabels: {app: node}}
  template:
    metadata: {labels: {app: node}}
    spec:
      containers:
      - {name: driver-proxy, image: kube-rbac-proxy, args: ["--upstream=http://127.0.0.1:820/"]}

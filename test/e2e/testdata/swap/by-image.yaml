# Only the image tells the container.
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: controller}
spec:
  selector: {matchLabels: {app: controller}}
  template:
    metadata: {labels: {app: controller}}
    spec:
      serviceAccountName: csi-controller
      containers:
      - {name: sidecar, image: "mirror.example.com:5000/csi-provisioner:v6.3.0"}
      - {name: driver, image: "example.com/csi-provisioner/driver:v1"}

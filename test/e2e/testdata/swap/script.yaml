# The new image has no shell.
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
      - {name: csi-provisioner, image: vendor/sidecar, command: [sh, -c, "sleep 5; exec csi-provisioner"]}

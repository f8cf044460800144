# The name is that of a sidecar, but it calls no driver.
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
      - {name: provisioner, image: vendor/driver}

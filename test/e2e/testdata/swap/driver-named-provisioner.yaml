# The second container has the name of a sidecar, but it is the driver.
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
      - {name: csi-provisioner, image: "example.com/sig-storage/csi-provisioner:v6.3.0"}
      - {name: provisioner, image: vendor/driver, args: [--csi-address=/csi/csi.sock]}

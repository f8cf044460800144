# One pod serves three drivers.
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
      - {name: block-provisioner, image: "example.com/sig-storage/csi-provisioner:v6.3.0", args: [--csi-address=/csi/block.sock]}
      - {name: file-provisioner, image: "example.com/sig-storage/csi-provisioner:v6.3.0", args: [--csi-address=/csi/file.sock]}
      - {name: parallel-provisioner, image: "example.com/sig-storage/csi-provisioner:v6.3.0", args: [--csi-address=/csi/parallel.sock]}
      - {name: driver, image: vendor/driver}

# If the new pod cannot listen, no old one is left.
apiVersion: apps/v1
kind: Deployment
metadata: {name: controller}
spec:
  strategy: {type: Recreate}
  selector: {matchLabels: {app: controller}}
  template:
    metadata: {labels: {app: controller}}
    spec:
      serviceAccountName: csi-controller
      hostNetwork: true
      containers:
      - {name: csi-provisioner, image: "registry.k8s.io/sig-storage/csi-provisioner:v6.3.0", args: [--csi-address=/csi/csi.sock]}

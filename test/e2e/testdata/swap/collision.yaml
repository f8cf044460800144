# Other containers of the pod listen on 8080, which they declare, and on 8081, which they do not.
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
      - {name: liveness-prometheus, image: driver, ports: [{name: metrics, containerPort: 8080}]}
      - {name: driver, image: driver, args: [--metricsport, "8081"]}

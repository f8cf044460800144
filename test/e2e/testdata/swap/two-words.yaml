# The sidecar has a port, which it names in two words.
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
      - name: "external-provisioner"
        image: vendor/sidecar
        args: ["--metrics-address", ":8080", --timeout, 1m]
        ports: [{name: metrics, containerPort: 8080}]
        livenessProbe: {httpGet: {path: /metrics, port: 8080}}

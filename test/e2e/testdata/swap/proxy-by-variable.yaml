# The sidecar and its proxy take the port from a variable, and name it in two words.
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
      - name: csi-provisioner
        image: vendor/sidecar
        args: [--metrics-address, ":$(METRICS)"]
        env: [{name: METRICS, value: "8202"}]
      - name: provisioner-proxy
        image: kube-rbac-proxy
        args: [--upstream, "http://localhost:$(METRICS)"]
        env: [{name: METRICS, value: "8202"}]

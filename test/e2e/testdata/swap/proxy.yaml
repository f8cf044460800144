# The sidecar's metrics can be read only through kube-rbac-proxy.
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
      - {name: csi-provisioner, image: vendor/sidecar, args: ["--http-endpoint=localhost:8202"]}
      - name: provisioner-proxy
        image: kube-rbac-proxy
        args: ["--secure-listen-address=0.0.0.0:9202", "--upstream=http://127.0.0.1:8202/"]

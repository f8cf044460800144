# The wrapper starts the sidecar when its pod leads. Nothing else keeps two replicas apart.
apiVersion: apps/v1
kind: Deployment
metadata: {name: controller}
spec:
  selector: {matchLabels: {app: controller}}
  template:
    metadata: {labels: {app: controller}}
    spec:
      serviceAccountName: csi-controller
      volumes: [{name: shared, emptyDir: {}}]
      containers:
      - name: csi-provisioner
        image: example.com/sig-storage/csi-provisioner:v6.3.0
        command: [/shared/wait-for-leader]
        args: [/csi-provisioner, --csi-address=/shared/csi.sock]
        volumeMounts: [{name: shared, mountPath: /shared}]

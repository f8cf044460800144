# Your driver: a patch for ../kubernetes/deployment.yaml.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: csi-provisioner
spec:
  template:
    spec:
      # Both containers run as this user, so csi-provisioner can open the socket that the driver creates. If your
      # driver needs another user, name it here. If it needs root, delete this block.
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
      initContainers: # with restartPolicy Always, so that the driver stops after csi-provisioner
      - name: driver
        image: example.com/my-csi-driver:v1.0.0
        args:
        - --endpoint=unix:///csi/csi.sock

# What the component adds to the container. This object is not part of the output.
apiVersion: provisioner.storage.kubernetes.io/v1
kind: ContainerFields
metadata:
  name: csi-provisioner
  annotations:
    config.kubernetes.io/local-config: "true"
argument: --http-endpoint=:8080
readinessProbe:
  httpGet:
    path: /readyz
    port: 8080
  periodSeconds: 5
  timeoutSeconds: 5

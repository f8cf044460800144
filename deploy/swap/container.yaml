# The values that the component puts into the container. This object is not part of the output.
apiVersion: provisioner.storage.kubernetes.io/v1
kind: ContainerFields
metadata:
  name: csi-provisioner
  annotations:
    config.kubernetes.io/local-config: "true"
mark: csi-provisioner
empty: ""
flag: --http-endpoint
argument: --http-endpoint=:8080
port: {name: csi-provisioner, containerPort: 8080, protocol: TCP}
readinessProbe:
  httpGet:
    path: /readyz
    port: 8080
  periodSeconds: 5
  timeoutSeconds: 5

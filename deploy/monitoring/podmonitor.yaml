# For the Prometheus operator: scrapes the pods of the shipped manifests in all namespaces, also those that are not
# ready. For the manifests of a driver, change the selector and the port.
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  # The label job contains this name, and alerts select it.
  name: csi-provisioner
spec:
  namespaceSelector:
    any: true
  selector:
    matchLabels:
      app: csi-provisioner
  podMetricsEndpoints:
  - port: http-endpoint
    path: /metrics

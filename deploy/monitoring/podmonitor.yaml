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
---
# Scrapes the port that deploy/swap declares in the pods of a driver, whatever their labels. A port that the driver's
# manifests had declared keeps its name, so it is found by the container's image.
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: csi-provisioner-swap
spec:
  namespaceSelector:
    any: true
  selector:
    matchExpressions:
    - {key: app, operator: NotIn, values: [csi-provisioner]}
  podMetricsEndpoints:
  - path: /metrics
    relabelings:
    - action: keep
      sourceLabels:
      - __meta_kubernetes_pod_container_port_number
      - __meta_kubernetes_pod_container_port_name
      - __meta_kubernetes_pod_container_image
      regex: \d+;(csi-provisioner;.*|.*[;/]csi-provisioner([:@].*)?)
    # The registry of external-provisioner.
    - action: drop
      sourceLabels: [__meta_kubernetes_pod_container_image]
      regex: registry\.k8s\.io/.*

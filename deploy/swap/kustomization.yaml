# Replaces the image of external-provisioner in the manifests of a driver, and adds the rights on Leases. The settings
# come from a ConfigMap csi-provisioner-swap among the resources. See docs/reference/swap.md.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
- container.yaml
- rbac.yaml
transformers:
- steps/find.yaml
- steps/port.yaml
- steps/image.yaml
replacements:
- source: {name: csi-provisioner-swap, fieldPath: data.namespace}
  targets:
  - select: &rbac {labelSelector: app.kubernetes.io/name=csi-provisioner-leases}
    fieldPaths: [metadata.namespace]
    options: {create: true}
# The names end with the service account, because drivers may share a namespace.
- source: {name: csi-provisioner-swap, fieldPath: data.serviceAccount}
  targets:
  - select: &binding {kind: RoleBinding, labelSelector: app.kubernetes.io/name=csi-provisioner-leases}
    fieldPaths: [subjects.0.name]
  - select: *binding
    fieldPaths: [roleRef.name]
    options: {delimiter: ":", index: 1}
  - select: *rbac
    fieldPaths: [metadata.name]
    options: {delimiter: ":", index: 1}

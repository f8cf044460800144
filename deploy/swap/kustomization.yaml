# Replaces external-provisioner in the manifests of a driver, and adds a readiness probe and the rights on Leases. The
# settings come from a ConfigMap csi-provisioner-swap among the resources. See docs/migrate.md.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
- container.yaml
- rbac.yaml
replacements:
# The image comes first: it fails the build if a selected workload has no such container. Then add the name of the right
# workload to "select". If that is a DaemonSet, also empty "reject".
- source: {name: csi-provisioner-swap, fieldPath: data.image}
  targets:
  - select: &workload {group: apps}
    reject: &others [{kind: DaemonSet}]
    fieldPaths:
    - spec.template.spec.containers.[name=^(csi-|external-)?provisioner$].image
- source: {name: csi-provisioner-swap, fieldPath: data.port}
  targets:
  - select: {kind: ContainerFields}
    fieldPaths: [readinessProbe.httpGet.port]
  - select: {kind: ContainerFields}
    fieldPaths: [argument]
    options: {delimiter: ":", index: 1}
- source: {kind: ContainerFields, fieldPath: readinessProbe}
  targets:
  - select: *workload
    reject: *others
    fieldPaths:
    - spec.template.spec.containers.[name=^(csi-|external-)?provisioner$].readinessProbe
    options: {create: true}
# Replaces the address of the HTTP server, or appends it.
- source: {kind: ContainerFields, fieldPath: argument}
  targets:
  - select: *workload
    reject: *others
    fieldPaths:
    - spec.template.spec.containers.[name=^(csi-|external-)?provisioner$].args.[=--http-endpoint=|--metrics-address=]
    options: {create: true}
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

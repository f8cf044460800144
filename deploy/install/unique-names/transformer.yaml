# Names the ClusterRole and its binding csi-provisioner-runner:<namespace>. With equal names, the installation of a
# second driver would take the rights of the first.
apiVersion: builtin
kind: ReplacementTransformer
metadata:
  name: unique-names
replacements:
- source: {kind: ServiceAccount, name: csi-provisioner, fieldPath: metadata.namespace}
  targets:
  - select: {kind: ClusterRole, labelSelector: app.kubernetes.io/name=csi-provisioner}
    fieldPaths: [metadata.name]
    options: {delimiter: ":", index: 1}
  - select: {kind: ClusterRoleBinding, labelSelector: app.kubernetes.io/name=csi-provisioner}
    fieldPaths: [metadata.name, roleRef.name]
    options: {delimiter: ":", index: 1}

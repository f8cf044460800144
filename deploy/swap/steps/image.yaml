# Gives the marked containers the image of the settings.
apiVersion: builtin
kind: ReplacementTransformer
metadata: {name: image}
replacements:
- source: {name: csi-provisioner-swap, fieldPath: data.image}
  targets:
  - select: {group: apps}
    fieldPaths:
    - spec.template.spec.containers.[image=^csi-provisioner$].image
---
# Removes what find.yaml and port.yaml have added for their own use.
apiVersion: builtin
kind: PatchTransformer
metadata: {name: remove-placeholder}
target: {group: apps}
patch: |
  - {op: remove, path: /spec/template/spec/containers/0}
  - {op: remove, path: /metadata/annotations/csi-provisioner-swap}

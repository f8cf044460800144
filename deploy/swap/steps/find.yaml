# A replacement fails for a workload in which its path matches nothing. So each workload gets a container that matches
# all paths of these steps, and image.yaml removes it again.
apiVersion: builtin
kind: PatchTransformer
metadata: {name: add-placeholder}
target: {group: apps}
patch: |
  - op: add
    path: /spec/template/spec/containers/0
    value:
      name: csi-provisioner
      image: csi-provisioner
      command: [--metrics-address, --metrics-address=]
      args: [--metrics-address]
---
# Marks the containers of external-provisioner with the image "csi-provisioner", by which the other steps find them.
apiVersion: builtin
kind: ReplacementTransformer
metadata: {name: mark}
replacements:
- source: {kind: ContainerFields, fieldPath: mark}
  targets:
  - select: {group: apps}
    fieldPaths:
    - spec.template.spec.containers.[image=(^|/|sig-storage-)(csi|external|ose-csi-external)-provisioner(-rhel\d+)?(:|@|$)].image
    - spec.template.spec.containers.[name=^(csi|external)-provisioner$].image
  # In a DaemonSet, "provisioner" is usually a program for local volumes that has nothing to do with CSI.
  - select: {group: apps}
    reject: [{kind: DaemonSet}]
    fieldPaths:
    - spec.template.spec.containers.[name=^(csi-)?provisioner$].image

# Only with the setting "port": listens on it, declares it, and probes /readyz.
apiVersion: builtin
kind: ReplacementTransformer
metadata: {name: port}
replacements:
# A source must exist. So this appends "_" to the setting, and creates it if it is missing.
- source: {kind: ContainerFields, fieldPath: empty}
  targets:
  - select: {name: csi-provisioner-swap, kind: ConfigMap}
    fieldPaths: [data.port]
    options: {create: true, delimiter: _, index: 1}
# Replacements have no conditions, but they select by annotations. This one is "x" without a port, else as in "x8080".
- source: &port {name: csi-provisioner-swap, fieldPath: data.port, options: {delimiter: _}}
  targets:
  - select: {group: apps}
    fieldPaths: [metadata.annotations.csi-provisioner-swap]
    options: {create: true, delimiter: x, index: 1}
  - select: {kind: ContainerFields}
    fieldPaths: [argument]
    options: {delimiter: ":", index: 1}
# --metrics-address excludes --http-endpoint. If its value is the next word, the flag is renamed, and the last one wins.
- source: {kind: ContainerFields, fieldPath: flag}
  targets:
  - select: &asked {group: apps, annotationSelector: csi-provisioner-swap!=x}
    fieldPaths:
    - spec.template.spec.containers.[image=^csi-provisioner$].command.[=^--metrics-address$]
    - spec.template.spec.containers.[image=^csi-provisioner$].args.[=^--metrics-address$]
- source: {kind: ContainerFields, fieldPath: argument}
  targets:
  - select: *asked
    fieldPaths:
    - spec.template.spec.containers.[image=^csi-provisioner$].command.[=^--metrics-address=]
  - select: *asked
    fieldPaths:
    - spec.template.spec.containers.[image=^csi-provisioner$].args.[=--http-endpoint=|--metrics-address=]
    options: {create: true}
- source: {kind: ContainerFields, fieldPath: readinessProbe}
  targets:
  - select: *asked
    fieldPaths:
    - spec.template.spec.containers.[image=^csi-provisioner$].readinessProbe
    options: {create: true}
# A port that the container declares keeps its name, which probes and Services may use. If it declares none, the first
# path creates an entry with its own pattern as the number, and the second path replaces that entry.
- source: {kind: ContainerFields, fieldPath: port.protocol}
  targets:
  - select: *asked
    fieldPaths:
    - spec.template.spec.containers.[image=^csi-provisioner$].ports.[containerPort=none|\d].protocol
    options: {create: true}
- source: {kind: ContainerFields, fieldPath: port}
  targets:
  - select: *asked
    fieldPaths:
    - spec.template.spec.containers.[image=^csi-provisioner$].ports.[containerPort=none]
- source: *port
  targets:
  - select: *asked
    fieldPaths:
    - spec.template.spec.containers.[image=^csi-provisioner$].ports.0.containerPort
    - spec.template.spec.containers.[image=^csi-provisioner$].readinessProbe.httpGet.port

capacityCalls:
- method: GetCapacity
  request:
    accessibleTopology:
      segments:
        topology.$DRIVER/rack: r-1
        topology.$DRIVER/zone: z-a
  response:
    availableCapacity: "10737418240"
  status: OK
- method: GetCapacity
  request:
    accessibleTopology:
      segments:
        topology.$DRIVER/rack: r-1
        topology.$DRIVER/zone: z-a
  response:
    availableCapacity: "3221225472"
  status: OK
- method: GetCapacity
  request:
    accessibleTopology:
      segments:
        topology.$DRIVER/rack: r-1
        topology.$DRIVER/zone: z-b
  response:
    availableCapacity: "10737418240"
  status: OK
- method: GetCapacity
  request:
    accessibleTopology:
      segments:
        topology.$DRIVER/rack: r-1
        topology.$DRIVER/zone: z-b
  response:
    availableCapacity: "3221225472"
  status: OK
- method: GetCapacity
  request:
    accessibleTopology:
      segments:
        topology.$DRIVER/rack: r-2
        topology.$DRIVER/zone: z-a
  response:
    availableCapacity: "10737418240"
  status: OK
- method: GetCapacity
  request:
    accessibleTopology:
      segments:
        topology.$DRIVER/rack: r-2
        topology.$DRIVER/zone: z-a
  response:
    availableCapacity: "3221225472"
  status: OK
- method: GetCapacity
  request:
    accessibleTopology:
      segments:
        topology.$DRIVER/rack: r-2
        topology.$DRIVER/zone: z-c
  response:
    availableCapacity: "10737418240"
  status: OK
- method: GetCapacity
  request:
    accessibleTopology:
      segments:
        topology.$DRIVER/rack: r-2
        topology.$DRIVER/zone: z-c
  response:
    availableCapacity: "3221225472"
  status: OK
objects:
- apiVersion: storage.k8s.io/v1
  capacity: 3Gi
  kind: CSIStorageCapacity
  metadata:
    generateName: csisc-
    labels:
      csi.storage.k8s.io/drivername: $DRIVER
      csi.storage.k8s.io/managed-by: external-provisioner
    name: csisc-$RANDOM
    namespace: $NS
  nodeTopology:
    matchLabels:
      topology.$DRIVER/rack: r-1
      topology.$DRIVER/zone: z-a
  storageClassName: $NS-sc
- apiVersion: storage.k8s.io/v1
  capacity: 3Gi
  kind: CSIStorageCapacity
  metadata:
    generateName: csisc-
    labels:
      csi.storage.k8s.io/drivername: $DRIVER
      csi.storage.k8s.io/managed-by: external-provisioner
    name: csisc-$RANDOM
    namespace: $NS
  nodeTopology:
    matchLabels:
      topology.$DRIVER/rack: r-1
      topology.$DRIVER/zone: z-b
  storageClassName: $NS-sc
- apiVersion: storage.k8s.io/v1
  capacity: 3Gi
  kind: CSIStorageCapacity
  metadata:
    generateName: csisc-
    labels:
      csi.storage.k8s.io/drivername: $DRIVER
      csi.storage.k8s.io/managed-by: external-provisioner
    name: csisc-$RANDOM
    namespace: $NS
  nodeTopology:
    matchLabels:
      topology.$DRIVER/rack: r-2
      topology.$DRIVER/zone: z-a
  storageClassName: $NS-sc
- apiVersion: storage.k8s.io/v1
  capacity: 3Gi
  kind: CSIStorageCapacity
  metadata:
    generateName: csisc-
    labels:
      csi.storage.k8s.io/drivername: $DRIVER
      csi.storage.k8s.io/managed-by: external-provisioner
    name: csisc-$RANDOM
    namespace: $NS
  nodeTopology:
    matchLabels:
      topology.$DRIVER/rack: r-2
      topology.$DRIVER/zone: z-c
  storageClassName: $NS-sc
sidecar: running

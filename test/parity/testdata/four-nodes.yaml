# Four nodes with the driver, in three zones and two racks.
- apiVersion: v1
  kind: Node
  metadata:
    name: $NS-n0
    labels:
      topology.$DRIVER/zone: z-a
      topology.$DRIVER/rack: r-1
      kubernetes.io/hostname: $NS-n0
- apiVersion: storage.k8s.io/v1
  kind: CSINode
  metadata: {name: $NS-n0}
  spec:
    drivers:
    - name: $DRIVER
      nodeID: $NS-n0
      topologyKeys: [topology.$DRIVER/rack, topology.$DRIVER/zone]
- apiVersion: v1
  kind: Node
  metadata:
    name: $NS-n1
    labels:
      topology.$DRIVER/zone: z-b
      topology.$DRIVER/rack: r-1
      kubernetes.io/hostname: $NS-n1
- apiVersion: storage.k8s.io/v1
  kind: CSINode
  metadata: {name: $NS-n1}
  spec:
    drivers:
    - name: $DRIVER
      nodeID: $NS-n1
      topologyKeys: [topology.$DRIVER/rack, topology.$DRIVER/zone]
- apiVersion: v1
  kind: Node
  metadata:
    name: $NS-n2
    labels:
      topology.$DRIVER/zone: z-c
      topology.$DRIVER/rack: r-2
      kubernetes.io/hostname: $NS-n2
- apiVersion: storage.k8s.io/v1
  kind: CSINode
  metadata: {name: $NS-n2}
  spec:
    drivers:
    - name: $DRIVER
      nodeID: $NS-n2
      topologyKeys: [topology.$DRIVER/rack, topology.$DRIVER/zone]
- apiVersion: v1
  kind: Node
  metadata:
    name: $NS-n3
    labels:
      topology.$DRIVER/zone: z-a
      topology.$DRIVER/rack: r-2
      kubernetes.io/hostname: $NS-n3
- apiVersion: storage.k8s.io/v1
  kind: CSINode
  metadata: {name: $NS-n3}
  spec:
    drivers:
    - name: $DRIVER
      nodeID: $NS-n3
      topologyKeys: [topology.$DRIVER/rack, topology.$DRIVER/zone]

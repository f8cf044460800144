# The scheduler selects a node for the claim of a pod.
driver:
  topology: true
objects:
- apiVersion: storage.k8s.io/v1
  kind: StorageClass
  metadata: {name: $NS-sc}
  provisioner: $DRIVER
  volumeBindingMode: WaitForFirstConsumer
  reclaimPolicy: Delete
- apiVersion: v1
  kind: Node
  metadata:
    name: $NS-n0
    labels:
      topology.$DRIVER/zone: z-a
      topology.$DRIVER/rack: r-1
      kubernetes.io/hostname: $NS-n0
  status:
    conditions:
    - type: Ready
      status: 'True'
      reason: x
      message: x
      lastHeartbeatTime: '2026-01-01T00:00:00Z'
      lastTransitionTime: '2026-01-01T00:00:00Z'
    allocatable: {cpu: '4', memory: 8Gi, pods: '100'}
    capacity: {cpu: '4', memory: 8Gi, pods: '100'}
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
  status:
    conditions:
    - type: Ready
      status: 'True'
      reason: x
      message: x
      lastHeartbeatTime: '2026-01-01T00:00:00Z'
      lastTransitionTime: '2026-01-01T00:00:00Z'
    allocatable: {cpu: '4', memory: 8Gi, pods: '100'}
    capacity: {cpu: '4', memory: 8Gi, pods: '100'}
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
  status:
    conditions:
    - type: Ready
      status: 'True'
      reason: x
      message: x
      lastHeartbeatTime: '2026-01-01T00:00:00Z'
      lastTransitionTime: '2026-01-01T00:00:00Z'
    allocatable: {cpu: '4', memory: 8Gi, pods: '100'}
    capacity: {cpu: '4', memory: 8Gi, pods: '100'}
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
  status:
    conditions:
    - type: Ready
      status: 'True'
      reason: x
      message: x
      lastHeartbeatTime: '2026-01-01T00:00:00Z'
      lastTransitionTime: '2026-01-01T00:00:00Z'
    allocatable: {cpu: '4', memory: 8Gi, pods: '100'}
    capacity: {cpu: '4', memory: 8Gi, pods: '100'}
- apiVersion: storage.k8s.io/v1
  kind: CSINode
  metadata: {name: $NS-n3}
  spec:
    drivers:
    - name: $DRIVER
      nodeID: $NS-n3
      topologyKeys: [topology.$DRIVER/rack, topology.$DRIVER/zone]
steps:
- create:
  - apiVersion: v1
    kind: PersistentVolumeClaim
    metadata: {name: c}
    spec:
      storageClassName: $NS-sc
      accessModes: [ReadWriteOnce]
      resources:
        requests: {storage: 1Gi}
  - apiVersion: v1
    kind: Pod
    metadata: {name: p}
    spec:
      containers:
      - {name: c, image: none}
      volumes:
      - name: v
        persistentVolumeClaim: {claimName: c}
      nodeSelector: {kubernetes.io/hostname: $NS-n2}
- wait: {object: PersistentVolumeClaim/c, phase: Bound}

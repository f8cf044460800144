# An object is still owned by an earlier pod.
difference: An existing object has a different owner
driver:
  topology: true
  capabilities: [CREATE_DELETE_VOLUME, GET_CAPACITY]
  capacity: 10Gi
args:
- --enable-capacity
- --capacity-ownerref-level=0
- --capacity-poll-interval=2s
- --kube-api-capacity-qps=50
- --kube-api-capacity-burst=50
env: [POD_NAME=p]
objects:
- apiVersion: storage.k8s.io/v1
  kind: StorageClass
  metadata: {name: $NS-sc}
  provisioner: $DRIVER
  volumeBindingMode: WaitForFirstConsumer
- apiVersion: v1
  kind: Node
  metadata:
    name: $NS-n0
    labels: {topology.$DRIVER/zone: z-a}
- apiVersion: storage.k8s.io/v1
  kind: CSINode
  metadata: {name: $NS-n0}
  spec:
    drivers:
    - name: $DRIVER
      nodeID: $NS-n0
      topologyKeys: [topology.$DRIVER/zone]
- apiVersion: v1
  kind: Pod
  metadata: {name: p}
  spec:
    schedulerName: none
    containers:
    - {name: main, image: none}
- apiVersion: v1
  kind: Pod
  metadata: {name: earlier}
  spec:
    schedulerName: none
    containers:
    - {name: main, image: none}
- apiVersion: storage.k8s.io/v1
  kind: CSIStorageCapacity
  metadata:
    name: old
    labels:
      csi.storage.k8s.io/drivername: $DRIVER
      csi.storage.k8s.io/managed-by: external-provisioner
    ownerReferences:
    - apiVersion: v1
      kind: Pod
      name: earlier
      uid: $UID(earlier)
      controller: true
  storageClassName: $NS-sc
  nodeTopology:
    matchLabels: {topology.$DRIVER/zone: z-a}
  capacity: 1Gi
steps:
- wait: {calls: GetCapacity, count: 1}
- pause: 2s

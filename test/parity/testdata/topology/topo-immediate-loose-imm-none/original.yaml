calls:
  pvc-$UID(web-0):
  - method: CreateVolume
    request:
      accessibilityRequirements:
        preferred:
        - segments:
            topology.$DRIVER/rack: r-1
            topology.$DRIVER/zone: z-b
        - segments:
            topology.$DRIVER/rack: r-2
            topology.$DRIVER/zone: z-a
        - segments:
            topology.$DRIVER/rack: r-2
            topology.$DRIVER/zone: z-c
        - segments:
            topology.$DRIVER/rack: r-1
            topology.$DRIVER/zone: z-a
        requisite:
        - segments:
            topology.$DRIVER/rack: r-1
            topology.$DRIVER/zone: z-a
        - segments:
            topology.$DRIVER/rack: r-1
            topology.$DRIVER/zone: z-b
        - segments:
            topology.$DRIVER/rack: r-2
            topology.$DRIVER/zone: z-a
        - segments:
            topology.$DRIVER/rack: r-2
            topology.$DRIVER/zone: z-c
      capacityRange:
        requiredBytes: "1073741824"
      name: pvc-$UID(web-0)
      volumeCapabilities:
      - accessMode:
          mode: SINGLE_NODE_WRITER
        mount: {}
    status: OK
  pvc-$UID(web-1):
  - method: CreateVolume
    request:
      accessibilityRequirements:
        preferred:
        - segments:
            topology.$DRIVER/rack: r-2
            topology.$DRIVER/zone: z-a
        - segments:
            topology.$DRIVER/rack: r-2
            topology.$DRIVER/zone: z-c
        - segments:
            topology.$DRIVER/rack: r-1
            topology.$DRIVER/zone: z-a
        - segments:
            topology.$DRIVER/rack: r-1
            topology.$DRIVER/zone: z-b
        requisite:
        - segments:
            topology.$DRIVER/rack: r-1
            topology.$DRIVER/zone: z-a
        - segments:
            topology.$DRIVER/rack: r-1
            topology.$DRIVER/zone: z-b
        - segments:
            topology.$DRIVER/rack: r-2
            topology.$DRIVER/zone: z-a
        - segments:
            topology.$DRIVER/rack: r-2
            topology.$DRIVER/zone: z-c
      capacityRange:
        requiredBytes: "1073741824"
      name: pvc-$UID(web-1)
      volumeCapabilities:
      - accessMode:
          mode: SINGLE_NODE_WRITER
        mount: {}
    status: OK
  pvc-$UID(x):
  - method: CreateVolume
    request:
      accessibilityRequirements:
        preferred:
        - segments:
            topology.$DRIVER/rack: r-2
            topology.$DRIVER/zone: z-c
        - segments:
            topology.$DRIVER/rack: r-1
            topology.$DRIVER/zone: z-a
        - segments:
            topology.$DRIVER/rack: r-1
            topology.$DRIVER/zone: z-b
        - segments:
            topology.$DRIVER/rack: r-2
            topology.$DRIVER/zone: z-a
        requisite:
        - segments:
            topology.$DRIVER/rack: r-1
            topology.$DRIVER/zone: z-a
        - segments:
            topology.$DRIVER/rack: r-1
            topology.$DRIVER/zone: z-b
        - segments:
            topology.$DRIVER/rack: r-2
            topology.$DRIVER/zone: z-a
        - segments:
            topology.$DRIVER/rack: r-2
            topology.$DRIVER/zone: z-c
      capacityRange:
        requiredBytes: "1073741824"
      name: pvc-$UID(x)
      volumeCapabilities:
      - accessMode:
          mode: SINGLE_NODE_WRITER
        mount: {}
    status: OK
events:
- PersistentVolumeClaim/web-0 Normal Provisioning by $DRIVER
- PersistentVolumeClaim/web-0 Normal ProvisioningSucceeded by $DRIVER
- PersistentVolumeClaim/web-1 Normal Provisioning by $DRIVER
- PersistentVolumeClaim/web-1 Normal ProvisioningSucceeded by $DRIVER
- PersistentVolumeClaim/x Normal Provisioning by $DRIVER
- PersistentVolumeClaim/x Normal ProvisioningSucceeded by $DRIVER
objects:
- apiVersion: v1
  kind: PersistentVolume
  metadata:
    annotations:
      pv.kubernetes.io/provisioned-by: $DRIVER
      volume.kubernetes.io/provisioner-deletion-secret-name: ""
      volume.kubernetes.io/provisioner-deletion-secret-namespace: ""
    finalizers:
    - external-provisioner.volume.kubernetes.io/finalizer
    - kubernetes.io/pv-protection
    name: pvc-$UID(web-0)
  spec:
    accessModes:
    - ReadWriteOnce
    capacity:
      storage: 1Gi
    claimRef:
      apiVersion: v1
      kind: PersistentVolumeClaim
      name: web-0
      namespace: $NS
      uid: $UID(web-0)
    csi:
      driver: $DRIVER
      volumeAttributes:
        backend: memory
        storage.kubernetes.io/csiProvisionerIdentity: $TIME-$RANDOM-$DRIVER
      volumeHandle: vol-pvc-$UID(web-0)
    nodeAffinity:
      required:
        nodeSelectorTerms:
        - matchExpressions:
          - key: topology.$DRIVER/rack
            operator: In
            values:
            - r-1
          - key: topology.$DRIVER/zone
            operator: In
            values:
            - z-b
    persistentVolumeReclaimPolicy: Delete
    storageClassName: $NS-sc
    volumeMode: Filesystem
  status:
    phase: Bound
- apiVersion: v1
  kind: PersistentVolume
  metadata:
    annotations:
      pv.kubernetes.io/provisioned-by: $DRIVER
      volume.kubernetes.io/provisioner-deletion-secret-name: ""
      volume.kubernetes.io/provisioner-deletion-secret-namespace: ""
    finalizers:
    - external-provisioner.volume.kubernetes.io/finalizer
    - kubernetes.io/pv-protection
    name: pvc-$UID(web-1)
  spec:
    accessModes:
    - ReadWriteOnce
    capacity:
      storage: 1Gi
    claimRef:
      apiVersion: v1
      kind: PersistentVolumeClaim
      name: web-1
      namespace: $NS
      uid: $UID(web-1)
    csi:
      driver: $DRIVER
      volumeAttributes:
        backend: memory
        storage.kubernetes.io/csiProvisionerIdentity: $TIME-$RANDOM-$DRIVER
      volumeHandle: vol-pvc-$UID(web-1)
    nodeAffinity:
      required:
        nodeSelectorTerms:
        - matchExpressions:
          - key: topology.$DRIVER/rack
            operator: In
            values:
            - r-2
          - key: topology.$DRIVER/zone
            operator: In
            values:
            - z-a
    persistentVolumeReclaimPolicy: Delete
    storageClassName: $NS-sc
    volumeMode: Filesystem
  status:
    phase: Bound
- apiVersion: v1
  kind: PersistentVolume
  metadata:
    annotations:
      pv.kubernetes.io/provisioned-by: $DRIVER
      volume.kubernetes.io/provisioner-deletion-secret-name: ""
      volume.kubernetes.io/provisioner-deletion-secret-namespace: ""
    finalizers:
    - external-provisioner.volume.kubernetes.io/finalizer
    - kubernetes.io/pv-protection
    name: pvc-$UID(x)
  spec:
    accessModes:
    - ReadWriteOnce
    capacity:
      storage: 1Gi
    claimRef:
      apiVersion: v1
      kind: PersistentVolumeClaim
      name: x
      namespace: $NS
      uid: $UID(x)
    csi:
      driver: $DRIVER
      volumeAttributes:
        backend: memory
        storage.kubernetes.io/csiProvisionerIdentity: $TIME-$RANDOM-$DRIVER
      volumeHandle: vol-pvc-$UID(x)
    nodeAffinity:
      required:
        nodeSelectorTerms:
        - matchExpressions:
          - key: topology.$DRIVER/rack
            operator: In
            values:
            - r-2
          - key: topology.$DRIVER/zone
            operator: In
            values:
            - z-c
    persistentVolumeReclaimPolicy: Delete
    storageClassName: $NS-sc
    volumeMode: Filesystem
  status:
    phase: Bound
- apiVersion: v1
  kind: PersistentVolumeClaim
  metadata:
    annotations:
      pv.kubernetes.io/bind-completed: "yes"
      pv.kubernetes.io/bound-by-controller: "yes"
      volume.beta.kubernetes.io/storage-provisioner: $DRIVER
      volume.kubernetes.io/storage-provisioner: $DRIVER
    finalizers:
    - kubernetes.io/pvc-protection
    name: web-0
    namespace: $NS
  spec:
    accessModes:
    - ReadWriteOnce
    resources:
      requests:
        storage: 1Gi
    storageClassName: $NS-sc
    volumeMode: Filesystem
    volumeName: pvc-$UID(web-0)
  status:
    accessModes:
    - ReadWriteOnce
    capacity:
      storage: 1Gi
    phase: Bound
- apiVersion: v1
  kind: PersistentVolumeClaim
  metadata:
    annotations:
      pv.kubernetes.io/bind-completed: "yes"
      pv.kubernetes.io/bound-by-controller: "yes"
      volume.beta.kubernetes.io/storage-provisioner: $DRIVER
      volume.kubernetes.io/storage-provisioner: $DRIVER
    finalizers:
    - kubernetes.io/pvc-protection
    name: web-1
    namespace: $NS
  spec:
    accessModes:
    - ReadWriteOnce
    resources:
      requests:
        storage: 1Gi
    storageClassName: $NS-sc
    volumeMode: Filesystem
    volumeName: pvc-$UID(web-1)
  status:
    accessModes:
    - ReadWriteOnce
    capacity:
      storage: 1Gi
    phase: Bound
- apiVersion: v1
  kind: PersistentVolumeClaim
  metadata:
    annotations:
      pv.kubernetes.io/bind-completed: "yes"
      pv.kubernetes.io/bound-by-controller: "yes"
      volume.beta.kubernetes.io/storage-provisioner: $DRIVER
      volume.kubernetes.io/storage-provisioner: $DRIVER
    finalizers:
    - kubernetes.io/pvc-protection
    name: x
    namespace: $NS
  spec:
    accessModes:
    - ReadWriteOnce
    resources:
      requests:
        storage: 1Gi
    storageClassName: $NS-sc
    volumeMode: Filesystem
    volumeName: pvc-$UID(x)
  status:
    accessModes:
    - ReadWriteOnce
    capacity:
      storage: 1Gi
    phase: Bound
sidecar: running

# One instance per node, for drivers with node-local volumes. Each instance serves its own node, without leader election.
#
# Also apply rbac-base.yaml, and rbac-node-immediate.yaml if StorageClasses use immediate binding. Other features need their
# rbac-*.yaml. Here, rbac-topology.yaml is needed only with --keep-node-topology.
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: csi-provisioner
  namespace: default
  labels:
    app: csi-provisioner
spec:
  selector:
    matchLabels:
      app: csi-provisioner
  template:
    metadata:
      labels:
        app: csi-provisioner
    spec:
      serviceAccountName: csi-provisioner
      # At least 10 s above --shutdown-drain-timeout (20s), so that calls in flight can finish.
      terminationGracePeriodSeconds: 40
      # Run on every node. Adapt this to the nodes of your driver.
      tolerations:
      - operator: Exists
      initContainers:
      # Replace this container with your driver. It must create the socket in the shared volume. As an init container with
      # restartPolicy Always, it runs as long as the pod and stops after csi-provisioner, so that calls in flight can finish.
      - name: driver
        image: example.com/my-csi-driver:v1.0.0
        restartPolicy: Always
        args:
        - --endpoint=unix:///csi/csi.sock
        securityContext:
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities:
            drop: [ALL]
          seccompProfile:
            type: RuntimeDefault
        volumeMounts:
        - name: socket-dir
          mountPath: /csi
      containers:
      - name: csi-provisioner
        image: example.com/csi-provisioner:v1.0.0
        args:
        - --csi-address=$(ADDRESS)
        - --node-deployment
        - --strict-topology
        - --immediate-topology=false
        - --http-endpoint=:8080
        # To publish storage capacity, apply rbac-capacity.yaml, set "storageCapacity: true" in the CSIDriver object, and add:
        # - --enable-capacity
        # - --capacity-ownerref-level=0
        env:
        - name: ADDRESS
          value: /csi/csi.sock
        - name: NODE_NAME
          valueFrom:
            fieldRef:
              fieldPath: spec.nodeName
        - name: POD_NAME
          valueFrom:
            fieldRef:
              fieldPath: metadata.name
        - name: NAMESPACE
          valueFrom:
            fieldRef:
              fieldPath: metadata.namespace
        ports:
        - name: http-endpoint
          containerPort: 8080
        # /healthz does not depend on the driver, so a slow driver does not cause restarts.
        livenessProbe:
          httpGet:
            path: /healthz
            port: http-endpoint
          periodSeconds: 20
          timeoutSeconds: 10
          failureThreshold: 3
        readinessProbe:
          httpGet:
            path: /readyz
            port: http-endpoint
          periodSeconds: 5
          timeoutSeconds: 5
        resources:
          requests:
            cpu: 10m
            memory: 20Mi
          # Do not set a CPU limit: throttling can delay the renewal of the lease. docs/tuning.md explains the memory limit.
          # limits:
          #   memory: 64Mi
        securityContext:
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities:
            drop: [ALL]
          seccompProfile:
            type: RuntimeDefault
          # Uncomment these lines if this user can write to the driver's socket. Many drivers allow only root.
          # runAsNonRoot: true
          # runAsUser: 65532
          # runAsGroup: 65532
          # With SELinux, only a privileged container can connect to the socket of a privileged driver. In that case, replace
          # the settings above with:
          # privileged: true
        terminationMessagePolicy: FallbackToLogsOnError
        volumeMounts:
        - name: socket-dir
          mountPath: /csi
      volumes:
      # The driver's directory in the kubelet's plugin directory, where the node-driver-registrar finds the socket.
      - name: socket-dir
        hostPath:
          path: /var/lib/kubelet/plugins/my-csi-driver
          type: DirectoryOrCreate

# One replica without leader election: a StatefulSet never runs two pods with the same name. If its node fails, nothing is
# provisioned until you delete the pod. To avoid that, use deployment.yaml.
#
# Also apply rbac-base.yaml, and the rbac-*.yaml of each feature that you use.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: csi-provisioner
  namespace: default
  labels:
    app: csi-provisioner
spec:
  # Older clusters require this field. The Service does not need to exist.
  serviceName: csi-provisioner
  replicas: 1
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
        - --http-endpoint=:8080
        env:
        - name: ADDRESS
          value: /csi/csi.sock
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
          #   memory: 128Mi # for 20,000 volumes and 1,000 Pending PVCs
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
      - name: socket-dir
        emptyDir: {}

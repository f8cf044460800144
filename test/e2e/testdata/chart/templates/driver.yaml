# A driver as its vendor might ship it: with external-provisioner, without probes and without rights on Leases.
apiVersion: v1
kind: ServiceAccount
metadata: {name: csi-controller, namespace: "{{ .Release.Namespace }}"}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: "{{ .Release.Namespace }}"}
rules:
- {apiGroups: [""], resources: [persistentvolumes], verbs: [get, list, watch, create, patch, delete]}
- {apiGroups: [""], resources: [persistentvolumeclaims], verbs: [get, list, watch, update]}
- {apiGroups: [""], resources: [events], verbs: [list, watch, create, update, patch]}
- {apiGroups: ["", storage.k8s.io], resources: [nodes, csinodes, storageclasses, volumeattachments], verbs: [get, list, watch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: "{{ .Release.Namespace }}"}
subjects: [{kind: ServiceAccount, name: csi-controller, namespace: "{{ .Release.Namespace }}"}]
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: "{{ .Release.Namespace }}"}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: csi-controller, namespace: "{{ .Release.Namespace }}"}
spec:
  selector: {matchLabels: {app: controller}}
  template:
    metadata: {labels: {app: controller}}
    spec:
      serviceAccount: csi-controller
      containers:
      - name: disk-provisioner
        image: example.com/driver:v1
        args: ["--drivername={{ .Release.Namespace }}.csi.example.com"]
        volumeMounts: [{name: socket, mountPath: /csi}]
      - name: external-provisioner
        image: "{{ .Values.image.csiProvisioner.repository }}:{{ .Values.image.csiProvisioner.tag }}"
        args: ["--csi-address=$(ADDRESS)", --feature-gates=Topology=true, --immediate-topology=false, --timeout, 1m,
          "--leader-election={{ .Values.leaderElection }}"]
        env: [{name: ADDRESS, value: /csi/csi.sock}]
        volumeMounts: [{name: socket, mountPath: /csi}]
      volumes: [{name: socket, emptyDir: {}}]
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: csi-node, namespace: "{{ .Release.Namespace }}"}
spec:
  selector: {matchLabels: {app: node}}
  template:
    metadata: {labels: {app: node}}
    spec:
      containers: [{name: driver, image: "example.com/driver:v1"}]

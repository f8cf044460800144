# A volume that is deleted with its pod.
apiVersion: v1
kind: Pod
metadata:
  name: job
  namespace: team-a
spec:
  containers:
    - name: job
      image: busybox
      command: [sleep, "3600"]
      volumeMounts:
        - {name: scratch, mountPath: /scratch}
  volumes:
    - name: scratch
      ephemeral:
        volumeClaimTemplate:
          spec:
            storageClassName: example-late
            accessModes: [ReadWriteOnce]
            resources:
              requests:
                storage: 1Gi

# Alerts for csi-provisioner. They need Prometheus 2.42 or later. With the Prometheus operator, copy the groups into the spec
# of a PrometheusRule.
#
# Some metrics are not specific to csi-provisioner:
# - CSIProvisionerDown, CSIProvisionerTargetDown, CSIProvisionerAbsent, CSIProvisionerNotMonitored and CSIProvisionerRestarts
#   select scrape jobs whose name contains "csi-provisioner", like that of podmonitor.yaml. Name your job accordingly, or change
#   the matchers.
# - CSIProvisionerNoLeader and CSIProvisionerTwoLeaders cover every program with the metric leader_election_master_status. Add a
#   matcher for job if others export it.
#
# If you tune an alert on a ratio or a quantile, keep `for` longer than the window of rate(). On a quiet cluster, a brief outage
# dominates the whole window, so the alert would otherwise fire long after the outage has ended.
#
# The series of a replaced pod can overlap with those of its successor for up to five minutes, and a
# join fails if it finds two matches. With hostNetwork, both pods have one `instance`, so the joins
# also use `pod`. In a StatefulSet they share that too, so a join that adds the driver's name ignores
# "unknown-driver", which the successor exports while it starts.
groups:
- name: csi-provisioner
  rules:
  # Provisioning
  - alert: CSIProvisionerClaimsWaitForAWorker
    expr: |
      (min_over_time(workqueue_depth{name="claims"}[10m]) > 0)
      * on (namespace, pod, job, instance) group_left (driver_name) (driver_connected{driver_name!="unknown-driver"} >= bool 0)
    for: 5m
    labels:
      severity: warning
    annotations:
      summary: PVCs have been waiting for a csi-provisioner worker for ten minutes.
      description: '{{ $value }} PVCs are waiting in {{ $labels.namespace }}/{{ $labels.pod }} for driver {{ $labels.driver_name }}.'
      runbook: 'Run `kubectl csi-provisioner status`. If the pods are ready, all workers are busy. If the dashboard shows slow CreateVolume calls and the driver can handle more, raise `--worker-threads`. If they are fast, raise `--kube-api-qps`.'
      runbook_url: https://github.com/csi-sidecars/external-provisioner/blob/main/docs/runbooks.md#csiprovisionerclaimswaitforaworker
  - alert: CSIProvisionerClaimsFail
    expr: sum by (namespace, job, class) (controller_persistentvolumeclaim_provision_failing) > 0
    for: 15m
    labels:
      severity: warning
    annotations:
      summary: PVCs of a StorageClass get no volume, because their last attempt has failed.
      description: '{{ $value }} PVCs of {{ or $labels.class "a StorageClass that does not exist" }}.'
      runbook: 'Run `kubectl csi-provisioner explain -A` for the causes. The alert ends when the PVCs have their volumes or are deleted.'
      runbook_url: https://github.com/csi-sidecars/external-provisioner/blob/main/docs/runbooks.md#csiprovisionerclaimsfail
  - alert: CSIProvisionerVolumesAreLate
    expr: histogram_quantile(0.9, sum by (namespace, job, class, le) (rate(controller_persistentvolumeclaim_end_to_end_seconds_bucket[30m]))) > 600
    for: 45m
    labels:
      severity: info
    annotations:
      summary: One in ten PVCs of a StorageClass waits more than ten minutes for its volume.
      description: 'StorageClass "{{ $labels.class }}": {{ $value | humanizeDuration }} from PVC to PersistentVolume.'
      runbook: 'Run `kubectl csi-provisioner status`. Check the dashboard for failed attempts, slow calls and a long queue. A driver that copies data may need that long.'
      runbook_url: https://github.com/csi-sidecars/external-provisioner/blob/main/docs/runbooks.md#csiprovisionervolumesarelate
  - alert: CSIProvisionerWorkerStuck
    expr: |
      max by (namespace, job, pod, instance, name) (workqueue_longest_running_processor_seconds{name=~"claims|volumes|csistoragecapacity"} > 300)
      * on (namespace, job, pod, instance) group_left (driver_name) (driver_connected{driver_name!="unknown-driver"} >= bool 0)
    for: 5m
    labels:
      severity: warning
    annotations:
      summary: A csi-provisioner worker has been processing one object for more than five minutes.
      description: 'Queue {{ $labels.name }} of {{ $labels.namespace }}/{{ $labels.pod }}, driver {{ $labels.driver_name }}: {{ $value | humanizeDuration }}.'
      runbook: 'Run `kubectl csi-provisioner status`. If `--timeout` and the other CSI timeouts are shorter than five minutes, check the API server.'
      runbook_url: https://github.com/csi-sidecars/external-provisioner/blob/main/docs/runbooks.md#csiprovisionerworkerstuck
  # Deletion
  - alert: CSIProvisionerVolumesAreNotDeleted
    expr: sum by (namespace, job, class) (controller_persistentvolume_delete_failing) > 0
    for: 15m
    labels:
      severity: warning
    annotations:
      summary: Released volumes of a StorageClass are not deleted, because their last attempt has failed.
      description: '{{ $value }} PersistentVolumes of {{ or $labels.class "a StorageClass that does not exist" }}.'
      runbook: 'Run `kubectl csi-provisioner explain -A` for the causes. A volume that waits for its delete delay does not count, but one whose delay is invalid does. Removing the cause erases the data, and so does a corrected delay that has already ended. To keep a volume, first set its reclaim policy to Retain.'
      runbook_url: https://github.com/csi-sidecars/external-provisioner/blob/main/docs/runbooks.md#csiprovisionervolumesarenotdeleted
  - alert: CSIProvisionerTooManyDelayedVolumes
    # All drivers and nodes count together, because they share one kube-controller-manager. Add the label of the cluster
    # to the sum if this Prometheus serves several.
    expr: sum(controller_persistentvolume_delete_delayed_polled) > 150
    for: 15m
    labels:
      severity: warning
    annotations:
      summary: So many volumes wait for their delete delay that the PVCs of all drivers may take longer to bind.
      description: '{{ $value }} waiting volumes each cost kube-controller-manager a request every 15 seconds. By default it may make 300 in that time.'
      runbook: 'Run `kubectl csi-provisioner status` to see which drivers have waiting volumes. To keep all their data, raise `--kube-api-qps` of kube-controller-manager, and the threshold of this alert with it. Otherwise annotate the StorageClass with a shorter `provisioner.storage.kubernetes.io/delete-delay`, or delete PersistentVolumes that nobody needs. Both delete data immediately and permanently. Lowering `--delete-delay` shortens no running wait. From Kubernetes 1.36 on, a volume counts only while a PVC of its old name exists.'
      runbook_url: https://github.com/csi-sidecars/external-provisioner/blob/main/docs/runbooks.md#csiprovisionertoomanydelayedvolumes
  # CSI driver
  - alert: CSIProvisionerDriverFails
    # The call for a deleted PVC is repeated for up to a day. The last term ignores CreateVolume while such calls are open,
    # unless a living PVC of the driver has failed within an hour, or more calls are open than an hour ago. A shorter time
    # would hide an outage from an hourly Job. All instances count together, because a new leader takes the calls over.
    expr: |
      sum by (namespace, job, driver_name, method_name) (rate(csi_sidecar_operations_seconds_count{method_name=~"/csi.v1.Controller/(CreateVolume|DeleteVolume|GetCapacity)", grpc_status_code!="OK"}[10m]))
      /
      sum by (namespace, job, driver_name, method_name) (rate(csi_sidecar_operations_seconds_count{method_name=~"/csi.v1.Controller/(CreateVolume|DeleteVolume|GetCapacity)"}[10m]))
      > 0.5
      unless on (namespace, job, driver_name, method_name) label_replace(
        (driver_connected and on (namespace, job, pod, instance) controller_unanswered_creates > 0)
        unless on (namespace, job, driver_name) (
          last_over_time(driver_connected[1h])
          and on (namespace, job, pod, instance) max_over_time(controller_persistentvolumeclaim_provision_failing[1h]) > 0
          or
          sum by (namespace, job, driver_name) (0 * driver_connected + on (namespace, job, pod, instance) group_left controller_unanswered_creates)
          > sum by (namespace, job, driver_name) (0 * driver_connected offset 1h + on (namespace, job, pod, instance) group_left controller_unanswered_creates offset 1h)
        ),
        "method_name", "/csi.v1.Controller/CreateVolume", "", ""
      )
    for: 15m
    labels:
      severity: warning
    annotations:
      summary: More than half of the calls to a CSI driver fail.
      description: '{{ $value | humanizePercentage }} of the {{ $labels.method_name }} calls to {{ $labels.driver_name }} fail.'
      runbook: 'Run `kubectl csi-provisioner status` for the driver''s errors. Then check the log of the driver, and the status codes on the dashboard. `Orphaned` operations repeat the calls for deleted PVCs; see docs/reference/commands.md#operations. If only those fail, the alert ends an hour after the last failing PVC was deleted. The metrics can''t tell that from an outage in which no PVC lives long enough to see its call fail. Such an outage alerts only while more PVCs keep coming, and not in the first hour of a new installation.'
      runbook_url: https://github.com/csi-sidecars/external-provisioner/blob/main/docs/runbooks.md#csiprovisionerdriverfails
  - alert: CSIProvisionerDriverTimesOut
    expr: |
      sum by (namespace, job, driver_name, method_name) (rate(csi_sidecar_operations_seconds_count{method_name=~"/csi.v1.Controller/(CreateVolume|DeleteVolume|GetCapacity)", grpc_status_code="DeadlineExceeded"}[15m]))
      /
      sum by (namespace, job, driver_name, method_name) (rate(csi_sidecar_operations_seconds_count{method_name=~"/csi.v1.Controller/(CreateVolume|DeleteVolume|GetCapacity)"}[15m]))
      > 0.2
    for: 30m
    labels:
      severity: info
    annotations:
      summary: More than a fifth of the calls to a CSI driver exceed their deadline.
      description: '{{ $value | humanizePercentage }} of the {{ $labels.method_name }} calls to {{ $labels.driver_name }} time out.'
      runbook: 'Run `kubectl csi-provisioner status`. If only `Orphaned` operations time out, their PVCs were deleted, and the alert ends within a day. Otherwise no volume is lost, because each call is repeated. If the driver is just slow, raise `--timeout`, `--create-timeout`, `--restore-timeout`, `--clone-timeout` or `--delete-timeout`.'
      runbook_url: https://github.com/csi-sidecars/external-provisioner/blob/main/docs/runbooks.md#csiprovisionerdrivertimesout
  - alert: CSIProvisionerDriverNotConnected
    expr: driver_connected == 0
    for: 2m
    labels:
      severity: warning
    annotations:
      summary: A csi-provisioner is not connected to its CSI driver, so it creates and deletes no volumes.
      description: '{{ $labels.namespace }}/{{ $labels.pod }} is not connected to {{ $labels.driver_name }}.'
      runbook: 'Run `kubectl csi-provisioner status`. Check that the driver''s container runs, creates the socket and responds to Probe. The log of csi-provisioner and the `DriverNotConnected` events of waiting PVCs show the cause. The driver''s name is `unknown-driver` if the process has not connected since it started.'
      runbook_url: https://github.com/csi-sidecars/external-provisioner/blob/main/docs/runbooks.md#csiprovisionerdrivernotconnected
  - alert: CSIProvisionerNotStarted
    expr: driver_connected == 1 unless on (namespace, job, pod, instance) workqueue_depth{name="claims"}
    for: 10m
    labels:
      severity: warning
    annotations:
      summary: A csi-provisioner is connected to its driver, but its controllers have not started.
      description: '{{ $labels.namespace }}/{{ $labels.pod }} has not started to work for {{ $labels.driver_name }}.'
      runbook: 'Run `kubectl csi-provisioner status`, and read the log of the pod. With `--enable-capacity`, it first reads the owners of its pod, and exits if that fails for a minute.'
      runbook_url: https://github.com/csi-sidecars/external-provisioner/blob/main/docs/runbooks.md#csiprovisionernotstarted
  # Orphaned volumes
  - alert: CSIProvisionerUnansweredCreates
    expr: sum by (namespace, job) (controller_unanswered_creates) > 0
    for: 30m
    labels:
      severity: info
    annotations:
      summary: The outcome of CreateVolume calls has been unknown for half an hour.
      description: '{{ $value }} volumes may exist without a PersistentVolume.'
      runbook: 'Run `kubectl csi-provisioner status` for the causes, and `kubectl csi-provisioner operations` for a list. The calls are repeated while the PVCs exist, and for a limited time after that; see docs/crash-safety.md.'
      runbook_url: https://github.com/csi-sidecars/external-provisioner/blob/main/docs/runbooks.md#csiprovisionerunansweredcreates
  - alert: CSIProvisionerOperationsNotRecorded
    expr: min by (namespace, job) (controller_operation_leases_enabled) == 0
    for: 10m
    labels:
      severity: warning
    annotations:
      summary: CreateVolume operations are not recorded in Leases. If csi-provisioner is killed during a call, the volume may leak.
      description: 'Operations in {{ $labels.namespace }} are not recorded.'
      runbook: 'Run `kubectl csi-provisioner check deploy/NAME -n NAMESPACE`. The sidecar needs get, create and update on Leases in its namespace. The log line `Operations cannot be recorded` shows other causes: a quota, a policy or a missing namespace. With `--operation-leases=false`, silence this alert.'
      runbook_url: https://github.com/csi-sidecars/external-provisioner/blob/main/docs/runbooks.md#csiprovisioneroperationsnotrecorded
  - alert: CSIProvisionerOperationsNotReplayed
    expr: max by (namespace, job) (controller_operations_reported) > 0
    for: 10m
    labels:
      severity: warning
    annotations:
      summary: A Lease records a CreateVolume operation that cannot be resumed, because it was restored from a backup or written by another version.
      description: '{{ $value }} Leases in {{ $labels.namespace }}.'
      runbook: 'Run `kubectl csi-provisioner status`, then `kubectl csi-provisioner operations` for the names of the volumes. Look for each in the storage system, and erase it there only if it passes the checks in docs/crash-safety.md#what-to-do-about-a-report. Then delete the Lease.'
      runbook_url: https://github.com/csi-sidecars/external-provisioner/blob/main/docs/runbooks.md#csiprovisioneroperationsnotreplayed
  - alert: CSIProvisionerVolumesReported
    # Each of the latest volumes has an alert for an hour, even if its sidecar is gone. The second term is for a report
    # that Prometheus sees over an hour late, and for earlier builds. A process can report before it is first scraped.
    expr: |
      topk by (namespace, job, driver_name, reason) (20,
        max by (namespace, job, reason, driver_name, volume, class, node) (
          max_over_time(controller_volume_reported_timestamp_seconds{reason!~"replaced|retained|no_secret"}[1h]) > time() - 3600
        )
      )
      or on (namespace, job, reason)
      sum by (namespace, job, reason) (
        increase(controller_volumes_reported_total{reason!~"replaced|retained|no_secret"}[1h]) > 0
        or
        (controller_volumes_reported_total{reason!~"replaced|retained|no_secret"} unless last_over_time(controller_volumes_reported_total[1h] offset 1h))
      ) > 0
    labels:
      severity: warning
    annotations:
      summary: A volume may exist in the storage system without a PersistentVolume, or was kept because it may hold data.
      description: '{{ with $labels.volume }}Volume {{ . }} of driver {{ $labels.driver_name }}{{ else }}A volume{{ end }} was reported in {{ $labels.namespace }} with reason {{ $labels.reason }}.'
      runbook: 'Run `kubectl csi-provisioner status -o wide` for the reports of the last hour. The volume might be in use, so first make the checks in docs/crash-safety.md#what-to-do-about-a-report, and then follow the row for its reason. If the alert is older or names no volume, see docs/crash-safety.md#reports.'
      runbook_url: https://github.com/csi-sidecars/external-provisioner/blob/main/docs/runbooks.md#csiprovisionervolumesreported
  - alert: CSIProvisionerVolumesMayRemain
    # This is CSIProvisionerVolumesReported for the reasons that often need no action.
    expr: |
      topk by (namespace, job, driver_name, reason) (20,
        max by (namespace, job, reason, driver_name, volume, class, node) (
          max_over_time(controller_volume_reported_timestamp_seconds{reason=~"retained|no_secret"}[1h]) > time() - 3600
        )
      )
      or on (namespace, job, reason)
      sum by (namespace, job, reason) (
        increase(controller_volumes_reported_total{reason=~"retained|no_secret"}[1h]) > 0
        or
        (controller_volumes_reported_total{reason=~"retained|no_secret"} unless last_over_time(controller_volumes_reported_total[1h] offset 1h))
      ) > 0
    labels:
      severity: info
    annotations:
      summary: A volume was deleted without its Secret, which some drivers need, or was retained although its PVC never used it.
      description: '{{ with $labels.volume }}Volume {{ . }} of driver {{ $labels.driver_name }}{{ else }}A volume{{ end }} was reported in {{ $labels.namespace }} with reason {{ $labels.reason }}.'
      runbook: 'Run `kubectl csi-provisioner status -o wide` for the reports of the last hour. The volume might be in use, so first make the checks in docs/crash-safety.md#what-to-do-about-a-report, and then follow the row for its reason. If the alert is older or names no volume, see docs/crash-safety.md#reports.'
      runbook_url: https://github.com/csi-sidecars/external-provisioner/blob/main/docs/runbooks.md#csiprovisionervolumesmayremain
  - alert: CSIProvisionerRequestReplaced
    # This is CSIProvisionerVolumesReported for the reason `replaced`.
    expr: |
      topk by (namespace, job, driver_name, reason) (20,
        max by (namespace, job, reason, driver_name, volume, class, node) (
          max_over_time(controller_volume_reported_timestamp_seconds{reason="replaced"}[1h]) > time() - 3600
        )
      )
      or on (namespace, job, reason)
      sum by (namespace, job, reason) (
        increase(controller_volumes_reported_total{reason="replaced"}[1h]) > 0
        or
        (controller_volumes_reported_total{reason="replaced"} unless last_over_time(controller_volumes_reported_total[1h] offset 1h))
      ) > 0
    labels:
      severity: info
    annotations:
      summary: A CreateVolume request was replaced after a call that got no response or whose PV was rejected, so the driver may have made a second volume.
      description: '{{ with $labels.volume }}Volume {{ . }} of driver {{ $labels.driver_name }}{{ else }}A volume{{ end }} was reported in {{ $labels.namespace }} with reason {{ $labels.reason }}.'
      runbook: 'Run `kubectl csi-provisioner status -o wide` for the reports of the last hour. The volume might be in use, so first make the checks in docs/crash-safety.md#what-to-do-about-a-report, and then follow the row for its reason. If the alert is older or names no volume, see docs/crash-safety.md#reports.'
      runbook_url: https://github.com/csi-sidecars/external-provisioner/blob/main/docs/runbooks.md#csiprovisionerrequestreplaced
  - alert: CSIProvisionerVolumesAreNotSaved
    expr: sum by (namespace, job) (controller_persistentvolume_save_failing) > 0
    for: 10m
    labels:
      severity: critical
    annotations:
      summary: Volumes are created, but the API server rejects their PersistentVolumes.
      description: '{{ $value }} volumes have no PersistentVolume.'
      runbook: 'Run `kubectl csi-provisioner explain -A`: it shows the API server''s response for each PVC. Common causes are an admission webhook and a quota.'
      runbook_url: https://github.com/csi-sidecars/external-provisioner/blob/main/docs/runbooks.md#csiprovisionervolumesarenotsaved
  # Storage capacity
  - alert: CSIProvisionerCapacityMissing
    expr: csistoragecapacities_desired_goal > csistoragecapacities_desired_current
    for: 15m
    labels:
      severity: warning
    annotations:
      summary: CSIStorageCapacity objects are missing, so the scheduler does not use the capacity of some nodes.
      description: '{{ $value }} objects should exist.'
      runbook: 'Run `kubectl csi-provisioner check deploy/NAME -n NAMESPACE` for missing RBAC permissions. If GetCapacity or a write keeps failing, `kubectl describe storageclass` shows the error. The log shows other causes. With many nodes, raise `--kube-api-capacity-qps`.'
      runbook_url: https://github.com/csi-sidecars/external-provisioner/blob/main/docs/runbooks.md#csiprovisionercapacitymissing
  - alert: CSIProvisionerCapacityStale
    expr: |
      max by (namespace, job, instance) (csistoragecapacities_desired_goal) > 0
      unless
      sum by (namespace, job, instance) (increase(csi_sidecar_operations_seconds_count{method_name="/csi.v1.Controller/GetCapacity", grpc_status_code="OK"}[30m])) > 0
    for: 10m
    labels:
      severity: warning
    annotations:
      summary: No GetCapacity call has succeeded for half an hour, so the scheduler uses outdated capacity.
      description: 'The CSIStorageCapacity objects of {{ $labels.namespace }}/{{ $labels.instance }} are outdated.'
      runbook: 'Run `kubectl csi-provisioner status` to find the leader. Check the status codes of GetCapacity on the dashboard, and `/readyz` of the pod. If `--capacity-poll-interval` is longer than half an hour, adapt this alert.'
      runbook_url: https://github.com/csi-sidecars/external-provisioner/blob/main/docs/runbooks.md#csiprovisionercapacitystale
  - alert: CSIProvisionerCapacityObsolete
    expr: csistoragecapacities_obsolete > 0
    for: 30m
    labels:
      severity: info
    annotations:
      summary: Obsolete CSIStorageCapacity objects are not deleted.
      description: '{{ $value }} objects.'
      runbook: 'Run `kubectl csi-provisioner check deploy/NAME -n NAMESPACE`. The sidecar needs the verb delete on `csistoragecapacities`. Its log shows other causes.'
      runbook_url: https://github.com/csi-sidecars/external-provisioner/blob/main/docs/runbooks.md#csiprovisionercapacityobsolete
  # Leader election
  - alert: CSIProvisionerNoLeader
    # The lease of --node-deployment-cleanup does not affect provisioning. A replica that has never reached its driver
    # does not know the name of the lease, and counts only if no replica does.
    expr: |
      sum by (namespace, job, name) (leader_election_master_status{name!~".*-cleanup"}) == 0
      unless on (namespace, job, name)
      count by (namespace, job) (leader_election_master_status{name!=""})
    for: 2m
    labels:
      severity: critical
    annotations:
      summary: No csi-provisioner replica holds the leader lease, so no volumes are created or deleted.
      description: 'Lease {{ $labels.name }} in {{ $labels.namespace }}.'
      runbook: 'Run `kubectl csi-provisioner status`. `/readyz` and the logs of the replicas show the cause, such as a missing permission or a driver that does not respond.'
      runbook_url: https://github.com/csi-sidecars/external-provisioner/blob/main/docs/runbooks.md#csiprovisionernoleader
  - alert: CSIProvisionerTwoLeaders
    # external-provisioner leaves the name empty, so that the leaders of its drivers cannot be told apart.
    expr: sum by (namespace, job, name) (leader_election_master_status{name!=""}) > 1
    for: 2m
    labels:
      severity: critical
    annotations:
      summary: More than one csi-provisioner replica reports being leader.
      description: 'Lease {{ $labels.name }} in {{ $labels.namespace }}: {{ $value }} leaders.'
      runbook: 'Run `kubectl csi-provisioner status` for the holder of the lease. Check the logs of the others. A leader that cannot reach the API server stops before its lease expires. Replicas of external-provisioner on the same host may share an identity.'
      runbook_url: https://github.com/csi-sidecars/external-provisioner/blob/main/docs/runbooks.md#csiprovisionertwoleaders
  # Process
  - alert: CSIProvisionerDown
    # A target that is down does not name its driver. The name of its pod, without the generated end, names its workload.
    expr: |
      max by (namespace, job, workload) (
        label_replace(up{job=~".*csi-provisioner.*"}, "workload", "$1", "pod", "(.+?)(-[bcdfghjklmnpqrstvwxz2456789]{6,10})?-([a-z0-9]{5}|[0-9]+)")
      ) == 0
    for: 5m
    labels:
      severity: critical
    annotations:
      summary: No replica of a csi-provisioner workload responds to Prometheus.
      description: 'All targets of {{ or $labels.workload $labels.job }} in {{ $labels.namespace }} are down.'
      runbook: 'Run `kubectl csi-provisioner status`. If the containers exit, `kubectl describe pod` shows why. If they run, check `--http-endpoint` and NetworkPolicies.'
      runbook_url: https://github.com/csi-sidecars/external-provisioner/blob/main/docs/runbooks.md#csiprovisionerdown
  - alert: CSIProvisionerTargetDown
    # The second term leaves a workload without any live target to CSIProvisionerDown.
    expr: |
      label_replace(up{job=~".*csi-provisioner.*"}, "workload", "$1", "pod", "(.+?)(-[bcdfghjklmnpqrstvwxz2456789]{6,10})?-([a-z0-9]{5}|[0-9]+)") == 0
      and on (namespace, job, workload)
      label_replace(up{job=~".*csi-provisioner.*"}, "workload", "$1", "pod", "(.+?)(-[bcdfghjklmnpqrstvwxz2456789]{6,10})?-([a-z0-9]{5}|[0-9]+)") == 1
    for: 15m
    labels:
      severity: warning
    annotations:
      summary: One csi-provisioner does not respond to Prometheus, although others of its workload do.
      description: '{{ $labels.namespace }}/{{ or $labels.pod $labels.instance }} is down.'
      runbook: 'Run `kubectl csi-provisioner status`. `kubectl describe pod` shows the node of the pod, and why its container exits. If the container runs, check that the node is Ready and that Prometheus can reach it. With `--node-deployment`, no volumes are created or deleted on that node while its sidecar is down. With leader election, another replica does the work, but it might have no standby left.'
      runbook_url: https://github.com/csi-sidecars/external-provisioner/blob/main/docs/runbooks.md#csiprovisionertargetdown
  - alert: CSIProvisionerAbsent
    # The first term is for a namespace without targets. The second is for one driver among several, unless
    # CSIProvisionerDown fires; the metric of calls finds a driver that runs external-provisioner again.
    # A rollback that closes the port looks the same as an outage, so CSIProvisionerNotMonitored takes over after an hour.
    expr: |
      (
        group by (namespace, job) (last_over_time(up{job=~".*csi-provisioner.*"}[1h]))
        unless
        group by (namespace, job) (up{job=~".*csi-provisioner.*"})
      )
      or
      (
        group by (namespace, job, driver_name) (last_over_time(driver_connected{job=~".*csi-provisioner.*", driver_name!="unknown-driver"}[1h]))
        unless on (namespace, job, driver_name) (driver_connected or csi_sidecar_operations_seconds_count)
        and on (namespace, job) min by (namespace, job) (max by (namespace, job, workload) (
          label_replace(up{job=~".*csi-provisioner.*"}, "workload", "$1", "pod", "(.+?)(-[bcdfghjklmnpqrstvwxz2456789]{6,10})?-([a-z0-9]{5}|[0-9]+)")
        )) == 1
      )
    for: 5m
    labels:
      severity: critical
    annotations:
      summary: The last csi-provisioner of a namespace or a driver has disappeared from Prometheus within the last hour.
      description: 'There is no target{{ with $labels.driver_name }} for driver {{ . }}{{ end }} in {{ or $labels.namespace "any namespace" }}.'
      runbook: 'Run `kubectl csi-provisioner status`. Without pods, the events of the workload show why. If you have removed the driver, or rolled back to a sidecar without a metrics port on purpose, no action is needed. If external-provisioner has come back by accident, the volumes that were in their delete delay stay, but a PVC that is deleted now has no delay: see docs/migrate.md. The alert ends after an hour even if the cause remains, and CSIProvisionerNotMonitored follows. docs/install.md has an alert on available replicas, which keeps firing.'
      runbook_url: https://github.com/csi-sidecars/external-provisioner/blob/main/docs/runbooks.md#csiprovisionerabsent
  - alert: CSIProvisionerNotMonitored
    # This is CSIProvisionerAbsent with a memory of a day, and with a third term for a Prometheus without any target.
    expr: |
      (
        group by (namespace, job) (last_over_time(up{job=~".*csi-provisioner.*"}[1d]))
        unless
        group by (namespace, job) (up{job=~".*csi-provisioner.*"})
      )
      or
      (
        group by (namespace, job, driver_name) (last_over_time(driver_connected{job=~".*csi-provisioner.*", driver_name!="unknown-driver"}[1d]))
        unless on (namespace, job, driver_name) (driver_connected or csi_sidecar_operations_seconds_count)
        and on (namespace, job) min by (namespace, job) (max by (namespace, job, workload) (
          label_replace(up{job=~".*csi-provisioner.*"}, "workload", "$1", "pod", "(.+?)(-[bcdfghjklmnpqrstvwxz2456789]{6,10})?-([a-z0-9]{5}|[0-9]+)")
        )) == 1
      )
      or on () absent(up{job=~".*csi-provisioner.*"})
    for: 55m
    labels:
      severity: warning
    annotations:
      summary: For about an hour Prometheus has found no csi-provisioner at all, or none for a namespace or a driver that had one within a day.
      description: 'There is no target{{ with $labels.driver_name }} for driver {{ . }}{{ end }} in {{ or $labels.namespace "any namespace" }}.'
      runbook: 'Run `kubectl csi-provisioner status`. If the pods run and reach their driver, check the selector of the PodMonitor, and that the name of the job contains `csi-provisioner`. After a rollback or the removal of a driver, the alert ends within a day. If no csi-provisioner is left, remove these rules.'
      runbook_url: https://github.com/csi-sidecars/external-provisioner/blob/main/docs/runbooks.md#csiprovisionernotmonitored
  - alert: CSIProvisionerRestarts
    expr: changes(process_start_time_seconds{job=~".*csi-provisioner.*"}[1h]) > 3
    labels:
      severity: warning
    annotations:
      summary: A csi-provisioner restarts repeatedly.
      description: '{{ $labels.namespace }}/{{ $labels.pod }}: {{ $value }} restarts in an hour.'
      runbook: 'Run `kubectl csi-provisioner status`. `kubectl describe pod` shows the cause in the termination message.'
      runbook_url: https://github.com/csi-sidecars/external-provisioner/blob/main/docs/runbooks.md#csiprovisionerrestarts
  - alert: CSIProvisionerPanics
    # The series of a component does not exist before its first panic, so increase() misses that one.
    expr: |
      sum by (namespace, job, component) (increase(controller_panics_recovered_total[1h])) > 0
      or
      sum by (namespace, job, component) (controller_panics_recovered_total unless controller_panics_recovered_total offset 1h) > 0
    labels:
      severity: warning
    annotations:
      summary: A bug in csi-provisioner prevents an object from being processed.
      description: '{{ printf "%.0f" $value }} panics in component {{ $labels.component }} in an hour. All other objects are processed.'
      runbook: 'Run `kubectl csi-provisioner status -o yaml`. Report a bug with its output and the log line "Panic recovered", which has the object and the stack trace.'
      runbook_url: https://github.com/csi-sidecars/external-provisioner/blob/main/docs/runbooks.md#csiprovisionerpanics
# These alerts need kube-state-metrics.
- name: csi-provisioner-kube-state
  rules:
  - alert: CSIProvisionerNotReady
    expr: kube_pod_container_status_ready{container="csi-provisioner"} == 0 and on (namespace, pod) kube_pod_status_phase{phase="Running"} == 1
    for: 10m
    labels:
      severity: warning
    annotations:
      summary: A csi-provisioner is not ready.
      description: '{{ $labels.namespace }}/{{ $labels.pod }}.'
      runbook: 'Run `kubectl csi-provisioner status`. `/readyz` of the pod shows whether the driver or a cache is missing. The log names missing RBAC permissions.'
      runbook_url: https://github.com/csi-sidecars/external-provisioner/blob/main/docs/runbooks.md#csiprovisionernotready
  - alert: CSIProvisionerClaimPending
    expr: |
      kube_persistentvolumeclaim_status_phase{phase="Pending"} == 1
      and on (namespace, persistentvolumeclaim)
      kube_persistentvolumeclaim_info{storageclass!=""}
    for: 1h
    labels:
      severity: info
    annotations:
      summary: A PVC has been pending for an hour.
      description: '{{ $labels.namespace }}/{{ $labels.persistentvolumeclaim }}.'
      runbook: 'Run `kubectl csi-provisioner explain -n NAMESPACE CLAIM`. With `WaitForFirstConsumer`, a PVC stays pending until a pod uses it.'
      runbook_url: https://github.com/csi-sidecars/external-provisioner/blob/main/docs/runbooks.md#csiprovisionerclaimpending

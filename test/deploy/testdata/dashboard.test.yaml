# What the dashboard shows. The test replaces "PANEL title" with the first query of the first panel with that title.
# It replaces "VARIABLE name" with the query of that variable, for a time range of three hours unless "FOR A WEEK" follows.
tests:
- name: the pods of one of two drivers vanish; the tiles show -1 as "unknown"
  interval: 1m
  input_series:
  - {series: 'driver_connected{job="csi-provisioner", namespace="n", instance="nfs", driver_name="nfs"}', values: '1+0x30'}
  - {series: 'leader_election_master_status{job="csi-provisioner", namespace="n", instance="nfs", name="nfs"}', values: '1+0x30'}
  - {series: 'controller_operation_leases_enabled{job="csi-provisioner", namespace="n", instance="nfs"}', values: '1+0x30'}
  - {series: 'workqueue_depth{job="csi-provisioner", namespace="n", instance="nfs", name="claims"}', values: '0+0x30'}
  - {series: 'controller_persistentvolumeclaim_provision_failing{job="csi-provisioner", namespace="n", instance="nfs"}', values: '2+0x30'}
  - {series: 'controller_persistentvolume_delete_failing{job="csi-provisioner", namespace="n", instance="nfs"}', values: '2+0x30'}
  - {series: 'controller_persistentvolume_delete_delayed{job="csi-provisioner", namespace="n", instance="nfs"}', values: '2+0x30'}
  - {series: 'controller_persistentvolume_save_failing{job="csi-provisioner", namespace="n", instance="nfs"}', values: '2+0x30'}
  - {series: 'controller_unanswered_creates{job="csi-provisioner", namespace="n", instance="nfs"}', values: '2+0x30'}
  - {series: 'driver_connected{job="csi-provisioner", namespace="n", instance="smb", driver_name="smb"}', values: '1 0 stale'}
  - {series: 'leader_election_master_status{job="csi-provisioner", namespace="n", instance="smb", name="smb"}', values: '1 0 stale'}
  - {series: 'controller_operation_leases_enabled{job="csi-provisioner", namespace="n", instance="smb"}', values: '1 0 stale'}
  - {series: 'workqueue_depth{job="csi-provisioner", namespace="n", instance="smb", name="claims"}', values: '0 0 stale'}
  - {series: 'controller_persistentvolumeclaim_provision_failing{job="csi-provisioner", namespace="n", instance="smb"}', values: '2 0 stale'}
  - {series: 'controller_persistentvolume_delete_failing{job="csi-provisioner", namespace="n", instance="smb"}', values: '2 0 stale'}
  - {series: 'controller_persistentvolume_delete_delayed{job="csi-provisioner", namespace="n", instance="smb"}', values: '2 0 stale'}
  - {series: 'controller_persistentvolume_save_failing{job="csi-provisioner", namespace="n", instance="smb"}', values: '2 0 stale'}
  - {series: 'controller_unanswered_creates{job="csi-provisioner", namespace="n", instance="smb"}', values: '2 0 stale'}
  promql_expr_test:
  - expr: PANEL Driver connected
    eval_time: 20m
    exp_samples:
    - {labels: '{driver_name="nfs"}', value: 1}
    - {labels: '{driver_name="smb"}', value: -1}
  - expr: PANEL Leaders
    eval_time: 20m
    exp_samples:
    - {labels: '{name="nfs"}', value: 1}
    - {labels: '{name="smb"}', value: -1}
  - expr: PANEL Crash safety
    eval_time: 20m
    exp_samples:
    - {labels: '{driver_name="nfs"}', value: 1}
    - {labels: '{driver_name="smb"}', value: -1}
  - expr: PANEL PVCs waiting for a worker
    eval_time: 20m
    exp_samples:
    - {labels: '{driver_name="nfs"}', value: 0}
    - {labels: '{driver_name="smb"}', value: -1}
  - expr: PANEL Failing PVCs
    eval_time: 20m
    exp_samples:
    - {labels: '{driver_name="nfs"}', value: 2}
    - {labels: '{driver_name="smb"}', value: -1}
  - expr: PANEL Failing deletions
    eval_time: 20m
    exp_samples:
    - {labels: '{driver_name="nfs"}', value: 2}
    - {labels: '{driver_name="smb"}', value: -1}
  - expr: PANEL Delayed deletions
    eval_time: 20m
    exp_samples:
    - {labels: '{driver_name="nfs"}', value: 2}
    - {labels: '{driver_name="smb"}', value: -1}
  - expr: PANEL CreateVolume outcome unknown
    eval_time: 20m
    exp_samples:
    - {labels: '{driver_name="nfs"}', value: 2}
    - {labels: '{driver_name="smb"}', value: -1}
  - expr: PANEL Unsaved PersistentVolumes
    eval_time: 20m
    exp_samples:
    - {labels: '{driver_name="nfs"}', value: 2}
    - {labels: '{driver_name="smb"}', value: -1}
  - expr: PANEL Missing capacity objects
    eval_time: 20m
    exp_samples:
    - {labels: '{driver_name="nfs"}', value: 0}
    - {labels: '{driver_name="smb"}', value: -1}
  - expr: PANEL Reported volumes
    eval_time: 20m
    exp_samples:
    - {labels: '{driver_name="nfs"}', value: 0}
    - {labels: '{driver_name="smb"}', value: -1}

- name: crash safety of each driver
  interval: 1m
  input_series:
  - {series: 'driver_connected{job="csi-provisioner", namespace="n", instance="a", driver_name="safe"}', values: '1'}
  - {series: 'controller_operation_leases_enabled{job="csi-provisioner", namespace="n", instance="a"}', values: '1'}
  - {series: 'driver_connected{job="csi-provisioner", namespace="n", instance="b", driver_name="unrecorded"}', values: '1'}
  - {series: 'controller_operation_leases_enabled{job="csi-provisioner", namespace="n", instance="b"}', values: '1'}
  - {series: 'driver_connected{job="csi-provisioner", namespace="n", instance="c", driver_name="unrecorded"}', values: '1'}
  - {series: 'controller_operation_leases_enabled{job="csi-provisioner", namespace="n", instance="c"}', values: '0'}
  - {series: 'csi_sidecar_operations_seconds_count{job="csi-provisioner", namespace="n", instance="a", driver_name="safe"}', values: '1'}
  - {series: 'csi_sidecar_operations_seconds_count{job="csi-provisioner", namespace="n", instance="d", driver_name="original"}', values: '1'}
  promql_expr_test:
  - expr: PANEL Crash safety
    eval_time: 1m
    exp_samples:
    - {labels: '{driver_name="safe"}', value: 1}
    - {labels: '{driver_name="unrecorded"}', value: 0}
    - {labels: '{driver_name="original"}', value: 0}

- name: the first volume of a class counts
  interval: 1m
  input_series:
  - {series: 'controller_persistentvolumeclaim_provision_total{job="csi-provisioner", namespace="n", class="new"}', values: '_x20 1+0x20'}
  - {series: 'controller_persistentvolumeclaim_provision_total{job="csi-provisioner", namespace="n", class="missed-scrape"}', values: '50+0x15 stale 50+0x20'}
  - {series: 'controller_persistentvolume_delete_total{job="csi-provisioner", namespace="n", class="new"}', values: '_x20 1+0x20'}
  - {series: 'controller_persistentvolumeclaim_end_to_end_seconds_bucket{job="csi-provisioner", namespace="n", class="new", le="1"}', values: '_x20 0+0x20'}
  - {series: 'controller_persistentvolumeclaim_end_to_end_seconds_bucket{job="csi-provisioner", namespace="n", class="new", le="2"}', values: '_x20 1+0x20'}
  - {series: 'controller_persistentvolumeclaim_end_to_end_seconds_bucket{job="csi-provisioner", namespace="n", class="new", le="+Inf"}', values: '_x20 1+0x20'}
  promql_expr_test:
  - expr: PANEL Volumes created
    eval_time: 21m
    exp_samples:
    - {labels: '{class="new"}', value: 1}
    - {labels: '{class="missed-scrape"}', value: 0}
  - expr: PANEL Volumes created
    eval_time: 30m
    exp_samples:
    - {labels: '{class="new"}', value: 0}
    - {labels: '{class="missed-scrape"}', value: 0}
  - expr: PANEL Volumes deleted
    eval_time: 21m
    exp_samples:
    - {labels: '{class="new"}', value: 1}
  - expr: PANEL Time from PVC to volume
    eval_time: 21m
    exp_samples:
    - {labels: '{class="new"}', value: 1.5}

- name: a report stays for a day, even if its pod restarts or is gone
  interval: 5m
  input_series:
  # The container of "restarted" restarts after a report, and its next pod reports that volume again.
  - {series: 'driver_connected{job="csi-provisioner", namespace="n", pod="a", driver_name="restarted"}', values: '1x5 stale'}
  - {series: 'driver_connected{job="csi-provisioner", namespace="n", pod="b", driver_name="restarted"}', values: '_x6 1x330'}
  - {series: 'controller_volume_reported_timestamp_seconds{job="csi-provisioner", namespace="n", pod="a", driver_name="restarted", volume="pvc-1", reason="failed", class="c"}', values: '_ 290 stale'}
  - {series: 'controller_volume_reported_timestamp_seconds{job="csi-provisioner", namespace="n", pod="b", driver_name="restarted", volume="pvc-1", reason="failed", class="c"}', values: '_x8 2390 stale'}
  # The sidecar of "lasting" reports before its first scrape, and exports its reports for as long as it runs.
  - {series: 'driver_connected{job="csi-provisioner", namespace="n", pod="c", driver_name="lasting"}', values: '_ 1x330'}
  - {series: 'controller_volume_reported_timestamp_seconds{job="csi-provisioner", namespace="n", pod="c", driver_name="lasting", volume="pvc-2", reason="replaced", class="c"}', values: '_ 100x330'}
  - {series: 'controller_volume_reported_timestamp_seconds{job="csi-provisioner", namespace="n", pod="c", driver_name="lasting", volume="pvc-2", reason="kept", class="c"}', values: '_ 200x330'}
  # Local volumes of different nodes can have one name.
  - {series: 'driver_connected{job="csi-provisioner", namespace="n", pod="d", driver_name="gone"}', values: '1 1 stale'}
  - {series: 'controller_volume_reported_timestamp_seconds{job="csi-provisioner", namespace="n", pod="d", driver_name="gone", volume="pvc-3", reason="expired", class="c", node="x"}', values: '_ 250 stale'}
  - {series: 'controller_volume_reported_timestamp_seconds{job="csi-provisioner", namespace="n", pod="e", driver_name="gone", volume="pvc-3", reason="expired", class="c", node="y"}', values: '_ 260 stale'}
  - {series: 'driver_connected{job="csi-provisioner", namespace="n", pod="f", driver_name="quiet"}', values: '1x330'}
  - {series: 'driver_connected{job="csi-provisioner", namespace="n", pod="g", driver_name="unknown-driver"}', values: '0x330'}
  - {series: 'controller_volume_reported_timestamp_seconds{job="csi-provisioner", namespace="other", pod="h", driver_name="unselected", volume="pvc-4", reason="failed", class="c"}', values: '_ 100x330'}
  promql_expr_test:
  - expr: PANEL Reported volumes
    eval_time: 20m
    exp_samples:
    - {labels: '{driver_name="restarted"}', value: 1}
    - {labels: '{driver_name="lasting"}', value: 1}
    - {labels: '{driver_name="gone"}', value: 2}
    - {labels: '{driver_name="quiet"}', value: 0}
  - expr: PANEL Reported volumes
    eval_time: 23h
    exp_samples:
    - {labels: '{driver_name="restarted"}', value: 1}
    - {labels: '{driver_name="lasting"}', value: 1}
    - {labels: '{driver_name="gone"}', value: 2}
    - {labels: '{driver_name="quiet"}', value: 0}
  - expr: PANEL Names of reported volumes
    eval_time: 23h
    exp_samples:
    - {labels: '{driver_name="restarted", volume="pvc-1", reason="failed", class="c"}', value: 2390000}
    - {labels: '{driver_name="lasting", volume="pvc-2", reason="replaced", class="c"}', value: 100000}
    - {labels: '{driver_name="lasting", volume="pvc-2", reason="kept", class="c"}', value: 200000}
    - {labels: '{driver_name="gone", volume="pvc-3", reason="expired", class="c", node="x"}', value: 250000}
    - {labels: '{driver_name="gone", volume="pvc-3", reason="expired", class="c", node="y"}', value: 260000}
  - expr: PANEL Reported volumes
    eval_time: 25h
    exp_samples:
    - {labels: '{driver_name="restarted"}', value: 0}
    - {labels: '{driver_name="lasting"}', value: 0}
    - {labels: '{driver_name="quiet"}', value: 0}
  - expr: PANEL Names of reported volumes
    eval_time: 25h
    exp_samples: []

- name: a driver has been down for longer than the time range
  interval: 1h
  input_series:
  - {series: 'driver_connected{job="csi-provisioner", namespace="n", driver_name="down"}', values: '1 stale'}
  - {series: 'driver_connected{job="other", namespace="other", driver_name="up"}', values: '1x30'}
  promql_expr_test:
  - expr: VARIABLE namespace
    eval_time: 20h
    exp_samples:
    - {labels: '{namespace="n"}', value: 1}
    - {labels: '{namespace="other"}', value: 1}
  - expr: VARIABLE job
    eval_time: 20h
    exp_samples:
    - {labels: '{job="csi-provisioner"}', value: 1}
  - expr: PANEL Driver connected
    eval_time: 20h
    exp_samples:
    - {labels: '{driver_name="down"}', value: -1}
  - expr: PANEL Reported volumes
    eval_time: 20h
    exp_samples:
    - {labels: '{driver_name="down"}', value: -1}
  - expr: VARIABLE namespace
    eval_time: 30h
    exp_samples:
    - {labels: '{namespace="other"}', value: 1}
  - expr: VARIABLE job
    eval_time: 30h
    exp_samples: []
  - expr: VARIABLE namespace FOR A WEEK
    eval_time: 30h
    exp_samples:
    - {labels: '{namespace="n"}', value: 1}
    - {labels: '{namespace="other"}', value: 1}
  - expr: VARIABLE job FOR A WEEK
    eval_time: 30h
    exp_samples:
    - {labels: '{job="csi-provisioner"}', value: 1}

- name: the panels of failures show 0 for each connected driver, and then the first failure
  interval: 1m
  input_series:
  - {series: 'driver_connected{job="csi-provisioner", namespace="n", pod="a", driver_name="busy"}', values: '1x40'}
  - {series: 'driver_connected{job="csi-provisioner", namespace="n", pod="b", driver_name="idle"}', values: '1x40'}
  - {series: 'driver_connected{job="csi-provisioner", namespace="n", pod="c", driver_name="disconnected"}', values: '0x40'}
  - {series: 'driver_connected{job="csi-provisioner", namespace="n", pod="d", driver_name="gone"}', values: '1 stale'}
  - {series: 'csi_sidecar_operations_seconds_count{job="csi-provisioner", namespace="n", pod="a", driver_name="busy", method_name="/csi.v1.Controller/CreateVolume", grpc_status_code="OK"}', values: '0+1x12 12x30'}
  - {series: 'csi_sidecar_operations_seconds_count{job="csi-provisioner", namespace="n", pod="a", driver_name="busy", method_name="/csi.v1.Controller/CreateVolume", grpc_status_code="Internal"}', values: '_x20 1x20'}
  - {series: 'controller_persistentvolumeclaim_provision_failed_total{job="csi-provisioner", namespace="n", pod="a", class="c"}', values: '_x20 1x20'}
  - {series: 'controller_persistentvolumeclaim_attempts_failed_total{job="csi-provisioner", namespace="n", pod="a", class="c", reason="DriverError"}', values: '_x20 1x20'}
  - {series: 'controller_persistentvolume_delete_failed_total{job="csi-provisioner", namespace="n", pod="a", class="c"}', values: '_x20 1x20'}
  promql_expr_test:
  - expr: PANEL Failed attempts
    eval_time: 10m
    exp_samples:
    - {labels: '{driver_name="busy"}', value: 0}
    - {labels: '{driver_name="idle"}', value: 0}
  - expr: PANEL Failed attempts by reason
    eval_time: 10m
    exp_samples:
    - {labels: '{driver_name="busy"}', value: 0}
    - {labels: '{driver_name="idle"}', value: 0}
  - expr: PANEL Failed deletions
    eval_time: 10m
    exp_samples:
    - {labels: '{driver_name="busy"}', value: 0}
    - {labels: '{driver_name="idle"}', value: 0}
  - expr: PANEL Failed calls
    eval_time: 10m
    exp_samples:
    - {labels: '{driver_name="busy"}', value: 0}
    - {labels: '{driver_name="idle"}', value: 0}
  - expr: PANEL Failed attempts
    eval_time: 20m
    exp_samples:
    - {labels: '{class="c"}', value: 1}
  - expr: PANEL Failed attempts by reason
    eval_time: 20m
    exp_samples:
    - {labels: '{reason="DriverError"}', value: 1}
  - expr: PANEL Failed deletions
    eval_time: 20m
    exp_samples:
    - {labels: '{class="c"}', value: 1}
  - expr: PANEL Failed calls
    eval_time: 20m
    exp_samples:
    - {labels: '{driver_name="busy", method_name="/csi.v1.Controller/CreateVolume"}', value: 1}
    - {labels: '{driver_name="idle"}', value: 0}
  - expr: PANEL Failed calls
    eval_time: 30m
    exp_samples:
    - {labels: '{driver_name="busy"}', value: 0}
    - {labels: '{driver_name="idle"}', value: 0}

- name: a pod with hostNetwork is replaced, and one pod has two series of driver_connected
  interval: 1m
  input_series:
  - {series: 'driver_connected{job="csi-provisioner", namespace="n", instance="node:8080", pod="old", driver_name="d"}', values: '1'}
  - {series: 'driver_connected{job="csi-provisioner", namespace="n", instance="node:8080", pod="new", driver_name="unknown-driver"}', values: '_ 0'}
  - {series: 'driver_connected{job="csi-provisioner", namespace="n", instance="node:8080", pod="new", driver_name="d"}', values: '_ _ 1'}
  - {series: 'csistoragecapacities_desired_current{job="csi-provisioner", namespace="n", instance="node:8080", pod="new"}', values: '_ _ 0'}
  - {series: 'controller_operation_leases_enabled{job="csi-provisioner", namespace="n", instance="node:8080", pod="new"}', values: '_ _ 1'}
  - {series: 'workqueue_depth{job="csi-provisioner", namespace="n", instance="node:8080", pod="new", name="claims"}', values: '_ _ 1'}
  - {series: 'controller_persistentvolumeclaim_provision_failing{job="csi-provisioner", namespace="n", instance="node:8080", pod="new"}', values: '_ _ 1'}
  - {series: 'controller_persistentvolume_delete_failing{job="csi-provisioner", namespace="n", instance="node:8080", pod="new"}', values: '_ _ 1'}
  - {series: 'controller_persistentvolume_delete_delayed{job="csi-provisioner", namespace="n", instance="node:8080", pod="new"}', values: '_ _ 1'}
  - {series: 'controller_unanswered_creates{job="csi-provisioner", namespace="n", instance="node:8080", pod="new"}', values: '_ _ 1'}
  - {series: 'controller_persistentvolume_save_failing{job="csi-provisioner", namespace="n", instance="node:8080", pod="new"}', values: '_ _ 1'}
  - {series: 'csistoragecapacities_desired_goal{job="csi-provisioner", namespace="n", instance="node:8080", pod="new"}', values: '_ _ 1'}
  promql_expr_test:
  - expr: PANEL Crash safety
    eval_time: 3m
    exp_samples:
    - {labels: '{driver_name="d"}', value: 1}
  - expr: PANEL PVCs waiting for a worker
    eval_time: 3m
    exp_samples:
    - {labels: '{driver_name="d"}', value: 1}
  - expr: PANEL Failing PVCs
    eval_time: 3m
    exp_samples:
    - {labels: '{driver_name="d"}', value: 1}
  - expr: PANEL Failing deletions
    eval_time: 3m
    exp_samples:
    - {labels: '{driver_name="d"}', value: 1}
  - expr: PANEL Delayed deletions
    eval_time: 3m
    exp_samples:
    - {labels: '{driver_name="d"}', value: 1}
  - expr: PANEL CreateVolume outcome unknown
    eval_time: 3m
    exp_samples:
    - {labels: '{driver_name="d"}', value: 1}
  - expr: PANEL Unsaved PersistentVolumes
    eval_time: 3m
    exp_samples:
    - {labels: '{driver_name="d"}', value: 1}
  - expr: PANEL Missing capacity objects
    eval_time: 3m
    exp_samples:
    - {labels: '{driver_name="d"}', value: 1}

- name: the capacity of a sidecar that has not started is unknown
  interval: 1m
  input_series:
  - {series: 'driver_connected{job="csi-provisioner", namespace="n", driver_name="d"}', values: '1'}
  promql_expr_test:
  - expr: PANEL Missing capacity objects
    eval_time: 1m
    exp_samples:
    - {labels: '{driver_name="d"}', value: -1}

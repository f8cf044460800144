# What the dashboard shows. The test replaces "PANEL title" with the first query of the first panel with that title.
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

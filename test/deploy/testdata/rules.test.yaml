# What the alerts are for, as series; run by the tests of this package where promtool is installed.
rule_files:
- RULES
evaluation_interval: 1m
tests:
- name: nothing is wrong
  interval: 1m
  input_series:
  - {series: 'up{job="csi-provisioner", instance="a", namespace="n"}', values: '1+0x60'}
  - {series: 'workqueue_depth{job="csi-provisioner", instance="a", namespace="n", pod="p", name="claims"}', values: '0 3 0 2 0+0x60'}
  - {series: 'driver_connected{job="csi-provisioner", instance="a", namespace="n", pod="p", driver_name="d"}', values: '1+0x10 0 1+0x50'}
  - {series: 'controller_persistentvolumeclaim_end_to_end_seconds_count{job="csi-provisioner", namespace="n", class="c", source="none"}', values: '0+20x60'}
  - {series: 'controller_persistentvolumeclaim_end_to_end_seconds_bucket{job="csi-provisioner", namespace="n", class="c", source="none", le="600"}', values: '0+19x60'}
  - {series: 'controller_persistentvolumeclaim_end_to_end_seconds_bucket{job="csi-provisioner", namespace="n", class="c", source="none", le="1200"}', values: '0+20x60'}
  - {series: 'controller_persistentvolumeclaim_end_to_end_seconds_bucket{job="csi-provisioner", namespace="n", class="c", source="none", le="+Inf"}', values: '0+20x60'}
  - {series: 'controller_persistentvolumeclaim_provision_failing{job="csi-provisioner", namespace="n", class="c"}', values: '0+0x44 1+0x15'}
  - {series: 'csi_sidecar_operations_seconds_count{job="csi-provisioner", instance="a", namespace="n", driver_name="d", method_name="/csi.v1.Controller/CreateVolume", grpc_status_code="OK"}', values: '0+2x60'}
  - {series: 'csi_sidecar_operations_seconds_count{job="csi-provisioner", instance="a", namespace="n", driver_name="d", method_name="/csi.v1.Controller/CreateVolume", grpc_status_code="Internal"}', values: '0+1x60'}
  - {series: 'csi_sidecar_operations_seconds_count{job="csi-provisioner", instance="a", namespace="n", driver_name="d", method_name="/csi.v1.Controller/GetCapacity", grpc_status_code="OK"}', values: '0+5x60'}
  - {series: 'csistoragecapacities_desired_goal{job="csi-provisioner", instance="a", namespace="n"}', values: '3+0x60'}
  - {series: 'csistoragecapacities_desired_current{job="csi-provisioner", instance="a", namespace="n"}', values: '3+0x60'}
  - {series: 'controller_unanswered_creates{job="csi-provisioner", namespace="n"}', values: '0 1 1 0+0x60'}
  - {series: 'controller_persistentvolume_save_failing{job="csi-provisioner", namespace="n"}', values: '0+0x60'}
  - {series: 'controller_operation_leases_enabled{job="csi-provisioner", namespace="n"}', values: '1+0x60'}
  - {series: 'controller_volumes_reported_total{job="csi-provisioner", namespace="n", reason="failed"}', values: '0+0x60'}
  - {series: 'controller_operations_reported{job="csi-provisioner", namespace="n"}', values: '0+0x60'}
  - {series: 'leader_election_master_status{job="csi-provisioner", instance="a", namespace="n", name="d"}', values: '1+0x30 0+0x30'}
  - {series: 'leader_election_master_status{job="csi-provisioner", instance="b", namespace="n", name="d"}', values: '0+0x30 1+0x30'}
  - {series: 'leader_election_master_status{job="csi-provisioner", instance="a", namespace="n", name="d-cleanup"}', values: '0+0x60'}
  - {series: 'process_start_time_seconds{job="csi-provisioner", instance="a"}', values: '1+0x60'}
  - {series: 'workqueue_longest_running_processor_seconds{job="csi-provisioner", namespace="n", pod="p", name="claims"}', values: '0+2x5 0+0x55'}
  promql_expr_test:
  - expr: count by (alertname) (ALERTS{alertstate="firing"})
    eval_time: 55m
    exp_samples: []

- name: everything is wrong at once
  interval: 1m
  input_series:
  - {series: 'up{job="csi-provisioner", instance="a", namespace="n"}', values: '1+0x60'}
  - {series: 'workqueue_depth{job="csi-provisioner", instance="a", namespace="n", pod="p", name="claims"}', values: '5+0x60'}
  - {series: 'controller_persistentvolumeclaim_provision_failing{job="csi-provisioner", instance="a", namespace="n", pod="p", class="c"}', values: '1+0x60'}
  - {series: 'controller_persistentvolumeclaim_end_to_end_seconds_bucket{job="csi-provisioner", instance="a", namespace="n", pod="p", class="slow", source="clone", le="600"}', values: '0+8x60'}
  - {series: 'controller_persistentvolumeclaim_end_to_end_seconds_bucket{job="csi-provisioner", instance="a", namespace="n", pod="p", class="slow", source="clone", le="1200"}', values: '0+10x60'}
  - {series: 'controller_persistentvolumeclaim_end_to_end_seconds_bucket{job="csi-provisioner", instance="a", namespace="n", pod="p", class="slow", source="clone", le="+Inf"}', values: '0+10x60'}
  - {series: 'controller_persistentvolume_delete_failing{job="csi-provisioner", instance="a", namespace="n", pod="p", class="c"}', values: '1+0x60'}
  - {series: 'workqueue_longest_running_processor_seconds{job="csi-provisioner", instance="a", namespace="n", pod="p", name="claims"}', values: '0+60x60'}
  - {series: 'csi_sidecar_operations_seconds_count{job="csi-provisioner", instance="a", namespace="n", pod="p", driver_name="d", method_name="/csi.v1.Controller/CreateVolume", grpc_status_code="OK"}', values: '0+1x60'}
  - {series: 'csi_sidecar_operations_seconds_count{job="csi-provisioner", instance="a", namespace="n", pod="p", driver_name="d", method_name="/csi.v1.Controller/CreateVolume", grpc_status_code="DeadlineExceeded"}', values: '0+3x60'}
  - {series: 'csi_sidecar_operations_seconds_count{job="csi-provisioner", instance="a", namespace="n", pod="p", driver_name="d", method_name="/csi.v1.Controller/GetCapacity", grpc_status_code="OK"}', values: '7+0x60'}
  - {series: 'driver_connected{job="csi-provisioner", instance="a", namespace="n", pod="p", driver_name="d"}', values: '0+0x60'}
  - {series: 'driver_connected{job="csi-provisioner", instance="b", namespace="n", pod="q", driver_name="d"}', values: '1+0x60'}
  - {series: 'controller_unanswered_creates{job="csi-provisioner", instance="a", namespace="n", pod="p"}', values: '2+0x60'}
  - {series: 'controller_panics_recovered_total{job="csi-provisioner", instance="a", namespace="n", pod="p", component="first"}', values: '_x50 1+0x10'}
  - {series: 'controller_panics_recovered_total{job="csi-provisioner", instance="a", namespace="n", pod="p", component="again"}', values: '1+1x60'}
  - {series: 'controller_operation_leases_enabled{job="csi-provisioner", instance="a", namespace="n", pod="p"}', values: '0+0x60'}
  - {series: 'controller_volumes_reported_total{job="csi-provisioner", instance="a", namespace="n", reason="failed"}', values: '0+0x30 1+0x30'}
  - {series: 'controller_volumes_reported_total{job="csi-provisioner", instance="b", namespace="n", reason="unattended"}', values: '_x30 1+0x30'}
  - {series: 'controller_operations_reported{job="csi-provisioner", instance="a", namespace="n", pod="p"}', values: '1+0x60'}
  - {series: 'controller_persistentvolume_save_failing{job="csi-provisioner", instance="a", namespace="n", pod="p"}', values: '1+0x60'}
  - {series: 'csistoragecapacities_desired_goal{job="csi-provisioner", instance="a", namespace="n", pod="p"}', values: '3+0x60'}
  - {series: 'csistoragecapacities_desired_current{job="csi-provisioner", instance="a", namespace="n", pod="p"}', values: '2+0x60'}
  - {series: 'csistoragecapacities_obsolete{job="csi-provisioner", instance="a", namespace="n", pod="p"}', values: '1+0x60'}
  - {series: 'leader_election_master_status{job="csi-provisioner", instance="a", namespace="n", pod="p", name="none"}', values: '0+0x60'}
  - {series: 'leader_election_master_status{job="csi-provisioner", instance="a", namespace="n", pod="p", name="two"}', values: '1+0x60'}
  - {series: 'leader_election_master_status{job="csi-provisioner", instance="b", namespace="n", pod="q", name="two"}', values: '1+0x60'}
  - {series: 'process_start_time_seconds{job="csi-provisioner", instance="a", namespace="n", pod="p"}', values: '0+100x60'}
  - {series: 'kube_pod_container_status_ready{container="csi-provisioner", namespace="n", pod="p"}', values: '0+0x60'}
  - {series: 'kube_pod_status_phase{phase="Running", namespace="n", pod="p"}', values: '1+0x60'}
  - {series: 'kube_persistentvolumeclaim_status_phase{phase="Pending", namespace="n", persistentvolumeclaim="c"}', values: '1+0x80'}
  - {series: 'kube_persistentvolumeclaim_info{storageclass="c", namespace="n", persistentvolumeclaim="c"}', values: '1+0x80'}
  promql_expr_test:
  - expr: count by (alertname) (ALERTS{alertstate="firing"})
    eval_time: 60m
    exp_samples:
    - {labels: '{alertname="CSIProvisionerCapacityMissing"}', value: 1}
    - {labels: '{alertname="CSIProvisionerCapacityObsolete"}', value: 1}
    - {labels: '{alertname="CSIProvisionerCapacityStale"}', value: 1}
    - {labels: '{alertname="CSIProvisionerClaimPending"}', value: 1}
    - {labels: '{alertname="CSIProvisionerClaimsFail"}', value: 1}
    - {labels: '{alertname="CSIProvisionerClaimsWaitForAWorker"}', value: 1}
    - {labels: '{alertname="CSIProvisionerDriverFails"}', value: 1}
    - {labels: '{alertname="CSIProvisionerDriverNotConnected"}', value: 1}
    - {labels: '{alertname="CSIProvisionerDriverTimesOut"}', value: 1}
    - {labels: '{alertname="CSIProvisionerNoLeader"}', value: 1}
    - {labels: '{alertname="CSIProvisionerNotStarted"}', value: 1}
    - {labels: '{alertname="CSIProvisionerNotReady"}', value: 1}
    - {labels: '{alertname="CSIProvisionerOperationsNotRecorded"}', value: 1}
    - {labels: '{alertname="CSIProvisionerOperationsNotReplayed"}', value: 1}
    - {labels: '{alertname="CSIProvisionerPanics"}', value: 2}
    - {labels: '{alertname="CSIProvisionerRestarts"}', value: 1}
    - {labels: '{alertname="CSIProvisionerTwoLeaders"}', value: 1}
    - {labels: '{alertname="CSIProvisionerUnansweredCreates"}', value: 1}
    - {labels: '{alertname="CSIProvisionerVolumesAreLate"}', value: 1}
    - {labels: '{alertname="CSIProvisionerVolumesAreNotDeleted"}', value: 1}
    - {labels: '{alertname="CSIProvisionerVolumesAreNotSaved"}', value: 1}
    - {labels: '{alertname="CSIProvisionerVolumesReported"}', value: 2}
    - {labels: '{alertname="CSIProvisionerWorkerStuck"}', value: 1}

- name: total outages, beside a driver that has lost only standbys
  interval: 1m
  input_series:
  - {series: 'up{job="m/csi-provisioner", namespace="well", instance="a"}', values: '1+0x20'}
  - {series: 'up{job="m/csi-provisioner", namespace="well", instance="b"}', values: '0+0x20'}
  - {series: 'up{job="m/csi-provisioner", namespace="well", instance="c"}', values: '1 1 stale'}
  - {series: 'leader_election_master_status{job="m/csi-provisioner", namespace="well", instance="a", name="d"}', values: '1+0x20'}
  - {series: 'leader_election_master_status{job="m/csi-provisioner", namespace="well", instance="d"}', values: '0+0x20'}
  - {series: 'up{job="m/csi-provisioner", namespace="crashing", instance="a"}', values: '0+0x20'}
  - {series: 'up{job="m/csi-provisioner", namespace="no-pods", instance="a"}', values: '1 1 stale'}
  - {series: 'leader_election_master_status{job="m/csi-provisioner", namespace="no-driver", instance="a"}', values: '0+0x20'}
  - {series: 'leader_election_master_status{job="m/csi-provisioner", namespace="no-rights", instance="a", name="d"}', values: '0+0x20'}
  promql_expr_test:
  - expr: count by (alertname, namespace) (ALERTS{alertstate="firing"})
    eval_time: 20m
    exp_samples:
    - {labels: '{alertname="CSIProvisionerDown", namespace="crashing"}', value: 1}
    - {labels: '{alertname="CSIProvisionerTargetDown", namespace="well"}', value: 1}
    - {labels: '{alertname="CSIProvisionerAbsent", namespace="no-pods"}', value: 1}
    - {labels: '{alertname="CSIProvisionerNoLeader", namespace="no-driver"}', value: 1}
    - {labels: '{alertname="CSIProvisionerNoLeader", namespace="no-rights"}', value: 1}

- name: no pod has ever started
  interval: 1m
  input_series:
  - {series: 'up{job="other"}', values: '1+0x60'}
  promql_expr_test:
  - expr: count by (alertname, namespace) (ALERTS{alertstate="firing"})
    eval_time: 60m
    exp_samples:
    - {labels: '{alertname="CSIProvisionerNotMonitored"}', value: 1}

- name: a rollback closes the port of the only driver, which pages for an hour and no longer
  interval: 1m
  input_series:
  - {series: 'up{job="csi-provisioner", namespace="n", instance="smb-0", pod="smb-0"}', values: '1 1 stale'}
  - {series: 'driver_connected{job="csi-provisioner", namespace="n", instance="smb-0", pod="smb-0", driver_name="smb"}', values: '1 1 stale'}
  promql_expr_test:
  - expr: group by (alertname, severity) (ALERTS{alertstate="firing"})
    eval_time: 10m
    exp_samples:
    - {labels: '{alertname="CSIProvisionerAbsent", severity="critical"}', value: 1}
  # No minute is without one of the two.
  - expr: count_over_time(group(ALERTS{alertstate="firing"})[60m:1m]) >= bool 60
    eval_time: 70m
    exp_samples:
    - {labels: '{}', value: 1}
  - expr: group by (alertname, severity) (ALERTS{alertstate="firing"})
    eval_time: 65m
    exp_samples:
    - {labels: '{alertname="CSIProvisionerNotMonitored", severity="warning"}', value: 1}

- name: two drivers in one namespace and job, and the pods of one are down
  interval: 1m
  input_series:
  - {series: 'up{job="csi-provisioner", namespace="n", instance="nfs-7d9c8b6f54-x2x4z", pod="nfs-7d9c8b6f54-x2x4z"}', values: '1+0x30'}
  - {series: 'driver_connected{job="csi-provisioner", namespace="n", instance="nfs-7d9c8b6f54-x2x4z", pod="nfs-7d9c8b6f54-x2x4z", driver_name="nfs"}', values: '1+0x30'}
  - {series: 'workqueue_depth{job="csi-provisioner", namespace="n", instance="nfs-7d9c8b6f54-x2x4z", pod="nfs-7d9c8b6f54-x2x4z", name="claims"}', values: '0+0x30'}
  - {series: 'up{job="csi-provisioner", namespace="n", instance="nfs-5f6b7c9d8-k8m2p", pod="nfs-5f6b7c9d8-k8m2p"}', values: '0+0x30'}
  - {series: 'up{job="csi-provisioner", namespace="n", instance="smb-6c5d4b7f9d-q7w8r", pod="smb-6c5d4b7f9d-q7w8r"}', values: '1 1 0+0x28'}
  - {series: 'driver_connected{job="csi-provisioner", namespace="n", instance="smb-6c5d4b7f9d-q7w8r", pod="smb-6c5d4b7f9d-q7w8r", driver_name="smb"}', values: '1 1 stale'}
  - {series: 'workqueue_depth{job="csi-provisioner", namespace="n", instance="smb-6c5d4b7f9d-q7w8r", pod="smb-6c5d4b7f9d-q7w8r", name="claims"}', values: '0 0 stale'}
  - {series: 'up{job="csi-provisioner", namespace="n", instance="smb-6c5d4b7f9d-t5v6b", pod="smb-6c5d4b7f9d-t5v6b"}', values: '0+0x30'}
  - {series: 'up{job="csi-provisioner", namespace="n", instance="never-started-0", pod="never-started-0"}', values: '0+0x30'}
  promql_expr_test:
  - expr: count by (alertname, workload) (ALERTS{alertstate="firing"})
    eval_time: 20m
    exp_samples:
    - {labels: '{alertname="CSIProvisionerDown", workload="smb"}', value: 1}
    - {labels: '{alertname="CSIProvisionerDown", workload="never-started"}', value: 1}
    - {labels: '{alertname="CSIProvisionerTargetDown", workload="nfs"}', value: 1}

- name: two drivers in one namespace and job, and the pods of one are gone
  interval: 1m
  input_series:
  - {series: 'up{job="csi-provisioner", namespace="n", instance="nfs-0", pod="nfs-0"}', values: '1+0x70'}
  - {series: 'driver_connected{job="csi-provisioner", namespace="n", instance="nfs-0", pod="nfs-0", driver_name="nfs"}', values: '1+0x70'}
  - {series: 'workqueue_depth{job="csi-provisioner", namespace="n", instance="nfs-0", pod="nfs-0", name="claims"}', values: '0+0x70'}
  - {series: 'up{job="csi-provisioner", namespace="n", instance="smb-0", pod="smb-0"}', values: '1 1 stale'}
  - {series: 'driver_connected{job="csi-provisioner", namespace="n", instance="smb-0", pod="smb-0", driver_name="smb"}', values: '1 1 stale'}
  - {series: 'workqueue_depth{job="csi-provisioner", namespace="n", instance="smb-0", pod="smb-0", name="claims"}', values: '0 0 stale'}
  promql_expr_test:
  - expr: count by (alertname, driver_name) (ALERTS{alertstate="firing"})
    eval_time: 20m
    exp_samples:
    - {labels: '{alertname="CSIProvisionerAbsent", driver_name="smb"}', value: 1}
  - expr: count by (alertname, driver_name) (ALERTS{alertstate="firing"})
    eval_time: 70m
    exp_samples:
    - {labels: '{alertname="CSIProvisionerNotMonitored", driver_name="smb"}', value: 1}

- name: one of two drivers was rolled back, and two sidecars of external-provisioner lead
  interval: 1m
  input_series:
  - {series: 'up{job="csi-provisioner", namespace="n", instance="smb-6c5d4b7f9d-q7w8r", pod="smb-6c5d4b7f9d-q7w8r"}', values: '1 1 stale'}
  - {series: 'driver_connected{job="csi-provisioner", namespace="n", instance="smb-6c5d4b7f9d-q7w8r", pod="smb-6c5d4b7f9d-q7w8r", driver_name="smb"}', values: '1 1 stale'}
  - {series: 'workqueue_depth{job="csi-provisioner", namespace="n", instance="smb-6c5d4b7f9d-q7w8r", pod="smb-6c5d4b7f9d-q7w8r", name="claims"}', values: '0 0 stale'}
  - {series: 'up{job="csi-provisioner", namespace="n", instance="smb-5f6b7c9d8-k8m2p", pod="smb-5f6b7c9d8-k8m2p"}', values: '1+0x30'}
  - {series: 'up{job="csi-provisioner", namespace="n", instance="nfs-0", pod="nfs-0"}', values: '1+0x30'}
  - {series: 'csi_sidecar_operations_seconds_count{job="csi-provisioner", namespace="n", instance="smb-5f6b7c9d8-k8m2p", driver_name="smb", method_name="/csi.v1.Controller/ControllerGetCapabilities"}', values: '1+0x30'}
  - {series: 'leader_election_master_status{job="csi-provisioner", namespace="n", instance="smb-5f6b7c9d8-k8m2p"}', values: '1+0x30'}
  - {series: 'leader_election_master_status{job="csi-provisioner", namespace="n", instance="nfs-0"}', values: '1+0x30'}
  promql_expr_test:
  - expr: count by (alertname) (ALERTS{alertstate="firing"})
    eval_time: 20m
    exp_samples: []

- name: a deletion and a refused claim fail for two hours with few attempts, while others of their class succeed
  interval: 1m
  input_series:
  - {series: 'up{job="csi-provisioner", namespace="n"}', values: '1+0x130'}
  - {series: 'controller_persistentvolume_delete_failing{job="csi-provisioner", namespace="n", class="c"}', values: '1+0x119 0+0x10'}
  - {series: 'controller_persistentvolume_delete_failed_total{job="csi-provisioner", namespace="n", class="c"}', values: '11+0x59 12+0x70'}
  - {series: 'controller_persistentvolume_delete_total{job="csi-provisioner", namespace="n", class="c"}', values: '0+1x130'}
  - {series: 'controller_persistentvolumeclaim_provision_failing{job="csi-provisioner", namespace="n", class="c"}', values: '1+0x119 0+0x10'}
  - {series: 'controller_persistentvolumeclaim_attempts_failed_total{job="csi-provisioner", namespace="n", class="c", reason="InvalidRequest"}', values: '1+0x130'}
  promql_expr_test:
  - expr: count by (alertname) (ALERTS{alertstate="firing"})
    eval_time: 16m
    exp_samples:
    - {labels: '{alertname="CSIProvisionerClaimsFail"}', value: 1}
    - {labels: '{alertname="CSIProvisionerVolumesAreNotDeleted"}', value: 1}
  - expr: count by (alertname) (ALERTS{alertstate="firing"})
    eval_time: 119m
    exp_samples:
    - {labels: '{alertname="CSIProvisionerClaimsFail"}', value: 1}
    - {labels: '{alertname="CSIProvisionerVolumesAreNotDeleted"}', value: 1}
  - expr: count by (alertname) (ALERTS{alertstate="firing"})
    eval_time: 120m
    exp_samples: []

- name: saving fails for two minutes, and volumes wait for their delete delay
  interval: 1m
  input_series:
  - {series: 'up{job="csi-provisioner", namespace="n"}', values: '1+0x130'}
  - {series: 'controller_persistentvolume_save_failed_total{job="csi-provisioner", namespace="n"}', values: '0 5 9 12+0x30'}
  - {series: 'controller_persistentvolume_save_failing{job="csi-provisioner", namespace="n"}', values: '0 1 1 0+0x30'}
  - {series: 'controller_persistentvolume_delete_delayed{job="csi-provisioner", namespace="n", class="c"}', values: '100+0x30'}
  promql_expr_test:
  - expr: count_over_time(ALERTS{alertstate="firing"}[30m])
    eval_time: 30m
    exp_samples: []

- name: an earlier build only counts its reports, of which some are for information
  interval: 1m
  input_series:
  - {series: 'up{job="csi-provisioner", namespace="n"}', values: '1+0x130'}
  - {series: 'controller_volumes_reported_total{job="csi-provisioner", namespace="n", reason="replaced"}', values: '0 0 1+0x130'}
  - {series: 'controller_volumes_reported_total{job="csi-provisioner", namespace="n", reason="retained"}', values: '0 0 1+0x130'}
  - {series: 'controller_volumes_reported_total{job="csi-provisioner", namespace="n", reason="shared"}', values: '0 0 1+0x130'}
  promql_expr_test:
  - expr: count by (alertname, reason, severity) (ALERTS{alertstate="firing"})
    eval_time: 10m
    exp_samples:
    - {labels: '{alertname="CSIProvisionerRequestReplaced", reason="replaced", severity="info"}', value: 1}
    - {labels: '{alertname="CSIProvisionerVolumesMayRemain", reason="retained", severity="info"}', value: 1}
    - {labels: '{alertname="CSIProvisionerVolumesReported", reason="shared", severity="warning"}', value: 1}
  - expr: count by (alertname) (ALERTS{alertstate="firing"})
    eval_time: 70m
    exp_samples: []

- name: the waiting volumes of two drivers reach 150, exceed it, and are deleted
  interval: 1m
  input_series:
  - {series: 'up{job="csi-provisioner", namespace="a"}', values: '1+0x60'}
  - {series: 'controller_persistentvolume_delete_delayed_polled{job="csi-provisioner", namespace="a"}', values: '100+0x60'}
  - {series: 'controller_persistentvolume_delete_delayed_polled{job="csi-provisioner", namespace="b"}', values: '50+0x20 51+0x20 0+0x18'}
  promql_expr_test:
  - expr: count by (alertname) (ALERTS)
    eval_time: 20m
    exp_samples: []
  - expr: count by (alertname) (ALERTS{alertstate="firing"})
    eval_time: 40m
    exp_samples:
    - {labels: '{alertname="CSIProvisionerTooManyDelayedVolumes"}', value: 1}
  - expr: count by (alertname) (ALERTS)
    eval_time: 45m
    exp_samples: []

- name: the sidecar of one node is dead for half an hour, and another node reboots
  interval: 1m
  input_series:
  - {series: 'up{job="csi-provisioner", namespace="n", instance="lvm-x2x4z", pod="lvm-x2x4z"}', values: '1+0x40'}
  - {series: 'up{job="csi-provisioner", namespace="n", instance="lvm-k8m2p", pod="lvm-k8m2p"}', values: '1 0+0x29 1+0x9'}
  - {series: 'up{job="csi-provisioner", namespace="n", instance="lvm-q7w8r", pod="lvm-q7w8r"}', values: '1+0x5 0+0x12 1+0x21'}
  promql_expr_test:
  - expr: group by (alertname) (ALERTS{alertstate="firing"})
    eval_time: 15m
    exp_samples: []
  - expr: group by (alertname, pod, severity) (ALERTS{alertstate="firing"})
    eval_time: 17m
    exp_samples:
    - {labels: '{alertname="CSIProvisionerTargetDown", pod="lvm-k8m2p", severity="warning"}', value: 1}
  - expr: group by (alertname) (ALERTS)
    eval_time: 32m
    exp_samples: []

- name: calls time out for three minutes on a quiet cluster
  interval: 1m
  input_series:
  - {series: 'up{job="csi-provisioner", namespace="n"}', values: '1+0x70'}
  - {series: 'csi_sidecar_operations_seconds_count{job="csi-provisioner", namespace="n", driver_name="d", method_name="/csi.v1.Controller/CreateVolume", grpc_status_code="DeadlineExceeded"}', values: '0+0x5 4 7 9+0x62'}
  - {series: 'csi_sidecar_operations_seconds_count{job="csi-provisioner", namespace="n", driver_name="d", method_name="/csi.v1.Controller/CreateVolume", grpc_status_code="OK"}', values: '0+0x8 1+0x61'}
  promql_expr_test:
  - expr: count by (alertname) (count_over_time(ALERTS{alertstate="firing"}[70m]))
    eval_time: 70m
    exp_samples: []

- name: the PVCs that waited through an outage get their volumes together on a quiet cluster
  interval: 1m
  input_series:
  - {series: 'up{job="csi-provisioner", namespace="n"}', values: '1+0x70'}
  - {series: 'controller_persistentvolumeclaim_end_to_end_seconds_bucket{job="csi-provisioner", namespace="n", class="c", le="600"}', values: '0+0x70'}
  - {series: 'controller_persistentvolumeclaim_end_to_end_seconds_bucket{job="csi-provisioner", namespace="n", class="c", le="1200"}', values: '0+0x14 3 5+0x54'}
  - {series: 'controller_persistentvolumeclaim_end_to_end_seconds_bucket{job="csi-provisioner", namespace="n", class="c", le="+Inf"}', values: '0+0x14 3 5+0x54'}
  promql_expr_test:
  - expr: count by (alertname) (count_over_time(ALERTS{alertstate="firing"}[70m]))
    eval_time: 70m
    exp_samples: []

- name: the calls for one PVC keep timing out at the longest retry interval
  interval: 5m
  input_series:
  - {series: 'up{job="csi-provisioner", namespace="n"}', values: '1+0x70'}
  - {series: 'csi_sidecar_operations_seconds_count{job="csi-provisioner", namespace="n", driver_name="d", method_name="/csi.v1.Controller/CreateVolume", grpc_status_code="DeadlineExceeded"}', values: '0+1x12'}
  promql_expr_test:
  - expr: group by (alertname) (ALERTS{alertname="CSIProvisionerDriverTimesOut", alertstate="firing"})
    eval_time: 40m
    exp_samples:
    - {labels: '{alertname="CSIProvisionerDriverTimesOut"}', value: 1}

- name: one PVC times out for three minutes and is deleted, and its call is repeated
  interval: 1m
  input_series:
  - {series: 'up{job="csi-provisioner", namespace="n", instance="a"}', values: '1x400'}
  - {series: 'workqueue_depth{job="csi-provisioner", namespace="n", instance="a", name="claims"}', values: '0x400'}
  - {series: 'driver_connected{job="csi-provisioner", namespace="n", instance="a", driver_name="d"}', values: '1x400'}
  - {series: 'controller_unanswered_creates{job="csi-provisioner", namespace="n", instance="a"}', values: '1x400'}
  - {series: 'controller_persistentvolumeclaim_provision_failing{job="csi-provisioner", namespace="n", instance="a", class="c"}', values: '1 1 1 stale'}
  - {series: 'csi_sidecar_operations_seconds_count{job="csi-provisioner", namespace="n", instance="a", driver_name="d", method_name="/csi.v1.Controller/CreateVolume", grpc_status_code="DeadlineExceeded"}', values: '0+1x400'}
  promql_expr_test:
  - expr: count by (alertname) (count_over_time(ALERTS{alertstate="firing", severity!="info"}[6h]) <= 60)
    eval_time: 6h
    exp_samples:
    - {labels: '{alertname="CSIProvisionerDriverFails"}', value: 1}
  - expr: count by (alertname, severity) (count_over_time(ALERTS{alertstate="firing"}[295m]))
    eval_time: 6h
    exp_samples:
    - {labels: '{alertname="CSIProvisionerUnansweredCreates", severity="info"}', value: 1}
    - {labels: '{alertname="CSIProvisionerDriverTimesOut", severity="info"}', value: 1}

- name: PVCs are deleted before their first call times out
  interval: 1m
  input_series:
  # The driver "jobs" gets such a PVC every hour.
  - {series: 'driver_connected{job="csi-provisioner", namespace="n", instance="a", driver_name="jobs"}', values: '1x400'}
  - {series: 'controller_unanswered_creates{job="csi-provisioner", namespace="n", instance="a"}', values: '0x89 1x59 2x59 3x59 4x59 5x59'}
  - {series: 'csi_sidecar_operations_seconds_count{job="csi-provisioner", namespace="n", instance="a", driver_name="jobs", method_name="/csi.v1.Controller/CreateVolume", grpc_status_code="DeadlineExceeded"}', values: '0x89 1+1x300'}
  # The driver "once" gets only one, whose call a new leader takes over.
  - {series: 'driver_connected{job="csi-provisioner", namespace="n", instance="b", driver_name="once"}', values: '1x400'}
  - {series: 'controller_unanswered_creates{job="csi-provisioner", namespace="n", instance="b"}', values: '0x89 1x119 0x180'}
  - {series: 'csi_sidecar_operations_seconds_count{job="csi-provisioner", namespace="n", instance="b", driver_name="once", method_name="/csi.v1.Controller/CreateVolume", grpc_status_code="DeadlineExceeded"}', values: '0x89 1+1x119 120x180'}
  - {series: 'driver_connected{job="csi-provisioner", namespace="n", instance="c", driver_name="once"}', values: '1x400'}
  - {series: 'controller_unanswered_creates{job="csi-provisioner", namespace="n", instance="c"}', values: '0x210 1x180'}
  - {series: 'csi_sidecar_operations_seconds_count{job="csi-provisioner", namespace="n", instance="c", driver_name="once", method_name="/csi.v1.Controller/CreateVolume", grpc_status_code="DeadlineExceeded"}', values: '0x210 1+1x180'}
  promql_expr_test:
  - expr: count by (driver_name) (count_over_time(ALERTS{alertname="CSIProvisionerDriverFails", alertstate="firing"}[4h]) >= 240)
    eval_time: 360m30s
    exp_samples:
    - {labels: '{driver_name="jobs"}', value: 1}
  - expr: count by (driver_name) (count_over_time(ALERTS{alertname="CSIProvisionerDriverFails", alertstate="firing"}[6h]) <= 60)
    eval_time: 6h
    exp_samples:
    - {labels: '{driver_name="once"}', value: 1}

- name: outages last, beside a driver that has only an orphan
  interval: 1m
  input_series:
  # Each PVC of the driver "hourly" lives for three minutes of an hour.
  - {series: 'up{job="csi-provisioner", namespace="n", instance="a"}', values: '1x400'}
  - {series: 'workqueue_depth{job="csi-provisioner", namespace="n", instance="a", name="claims"}', values: '0x400'}
  - {series: 'driver_connected{job="csi-provisioner", namespace="n", instance="a", driver_name="hourly"}', values: '1x400'}
  - {series: 'controller_unanswered_creates{job="csi-provisioner", namespace="n", instance="a"}', values: '1x400'}
  - {series: 'controller_persistentvolumeclaim_provision_failing{job="csi-provisioner", namespace="n", instance="a", class="c"}', values: '1 1 1 stale _x56 1 1 1 stale _x56 1 1 1 stale _x56 1 1 1 stale _x56 1 1 1 stale _x56 1 1 1 stale _x56 1 1 1 stale _x56'}
  - {series: 'csi_sidecar_operations_seconds_count{job="csi-provisioner", namespace="n", instance="a", driver_name="hourly", method_name="/csi.v1.Controller/CreateVolume", grpc_status_code="DeadlineExceeded"}', values: '0+1x400'}
  - {series: 'up{job="csi-provisioner", namespace="n", instance="b"}', values: '1x400'}
  - {series: 'workqueue_depth{job="csi-provisioner", namespace="n", instance="b", name="claims"}', values: '0x400'}
  - {series: 'driver_connected{job="csi-provisioner", namespace="n", instance="b", driver_name="orphan"}', values: '1x400'}
  - {series: 'controller_unanswered_creates{job="csi-provisioner", namespace="n", instance="b"}', values: '1x400'}
  - {series: 'controller_persistentvolumeclaim_provision_failing{job="csi-provisioner", namespace="n", instance="b", class="c"}', values: '0x400'}
  - {series: 'csi_sidecar_operations_seconds_count{job="csi-provisioner", namespace="n", instance="b", driver_name="orphan", method_name="/csi.v1.Controller/CreateVolume", grpc_status_code="DeadlineExceeded"}', values: '0+1x400'}
  - {series: 'up{job="csi-provisioner", namespace="n", instance="c"}', values: '1x400'}
  - {series: 'workqueue_depth{job="csi-provisioner", namespace="n", instance="c", name="claims"}', values: '0x400'}
  - {series: 'driver_connected{job="csi-provisioner", namespace="n", instance="c", driver_name="deletions"}', values: '1x400'}
  - {series: 'controller_unanswered_creates{job="csi-provisioner", namespace="n", instance="c"}', values: '1x400'}
  - {series: 'controller_persistentvolumeclaim_provision_failing{job="csi-provisioner", namespace="n", instance="c", class="c"}', values: '0x400'}
  - {series: 'csi_sidecar_operations_seconds_count{job="csi-provisioner", namespace="n", instance="c", driver_name="deletions", method_name="/csi.v1.Controller/DeleteVolume", grpc_status_code="DeadlineExceeded"}', values: '0+1x400'}
  promql_expr_test:
  - expr: count by (driver_name) (count_over_time(ALERTS{alertname=~"CSIProvisionerDriver(Fails|TimesOut)", alertstate="firing"}[5h]) >= 300)
    eval_time: 360m30s
    exp_samples:
    - {labels: '{driver_name="hourly"}', value: 2}
    - {labels: '{driver_name="deletions"}', value: 2}
    - {labels: '{driver_name="orphan"}', value: 1} # CSIProvisionerDriverTimesOut
  - expr: count_over_time(ALERTS{driver_name="orphan", severity!="info"}[6h])
    eval_time: 6h
    exp_samples: []

- name: the alert names each reported volume for an hour, even if its pod is replaced
  interval: 1m
  input_series:
  - {series: 'up{job="csi-provisioner", namespace="n", instance="a"}', values: '1x200'}
  - {series: 'controller_volumes_reported_total{job="csi-provisioner", namespace="n", instance="a", reason="failed"}', values: '0 0 1 1 stale'}
  - {series: 'controller_volume_reported_timestamp_seconds{job="csi-provisioner", namespace="n", instance="a", reason="failed", driver_name="d", volume="pvc-1", class="c"}', values: '_ _ 100 100 stale'}
  - {series: 'controller_volumes_reported_total{job="csi-provisioner", namespace="n", instance="b", reason="no_secret"}', values: '0x9 1x190'}
  - {series: 'controller_volume_reported_timestamp_seconds{job="csi-provisioner", namespace="n", instance="b", reason="no_secret", driver_name="d", volume="pvc-2", class="c"}', values: '_x10 590x190'}
  promql_expr_test:
  - expr: count by (alertname, severity, volume) (ALERTS{alertstate="firing"})
    eval_time: 60m
    exp_samples:
    - {labels: '{alertname="CSIProvisionerVolumesReported", severity="warning", volume="pvc-1"}', value: 1}
    - {labels: '{alertname="CSIProvisionerVolumesMayRemain", severity="info", volume="pvc-2"}', value: 1}
  - expr: count_over_time(ALERTS{volume=""}[3h]) or count_over_time(ALERTS[109m])
    eval_time: 3h
    exp_samples: []

- name: volumes are reported while Prometheus is down for hours
  interval: 1m
  input_series:
  - {series: 'controller_volumes_reported_total{job="csi-provisioner", namespace="n", instance="a", reason="failed"}', values: '0x9 _x150 1x140'}
  - {series: 'controller_volume_reported_timestamp_seconds{job="csi-provisioner", namespace="n", instance="a", reason="failed", driver_name="d", volume="pvc-1"}', values: '_x160 1200x140'}
  - {series: 'controller_volumes_reported_total{job="csi-provisioner", namespace="n", instance="a", reason="no_secret"}', values: '0x9 _x150 1x140'}
  - {series: 'controller_volume_reported_timestamp_seconds{job="csi-provisioner", namespace="n", instance="a", reason="no_secret", driver_name="d", volume="pvc-1"}', values: '_x160 1200x140'}
  - {series: 'controller_volumes_reported_total{job="csi-provisioner", namespace="n", instance="a", reason="replaced"}', values: '0x9 _x150 1x140'}
  - {series: 'controller_volume_reported_timestamp_seconds{job="csi-provisioner", namespace="n", instance="a", reason="replaced", driver_name="d", volume="pvc-1"}', values: '_x160 1200x140'}
  promql_expr_test:
  - expr: count by (alertname) (ALERTS{alertstate="firing", reason!=""})
    eval_time: 165m
    exp_samples:
    - {labels: '{alertname="CSIProvisionerVolumesReported"}', value: 1}
    - {labels: '{alertname="CSIProvisionerVolumesMayRemain"}', value: 1}
    - {labels: '{alertname="CSIProvisionerRequestReplaced"}', value: 1}
  - expr: ALERTS{reason!=""}
    eval_time: 225m
    exp_samples: []

- name: a volume is reported while Prometheus is down for a little over an hour
  interval: 1m
  input_series:
  - {series: 'controller_volumes_reported_total{job="csi-provisioner", namespace="n", instance="a", reason="failed"}', values: '0x9 _x80 1x140'}
  - {series: 'controller_volume_reported_timestamp_seconds{job="csi-provisioner", namespace="n", instance="a", reason="failed", driver_name="d", volume="pvc-1"}', values: '_x90 1200x140'}
  promql_expr_test:
  - expr: count by (alertname) (count_over_time(ALERTS{alertstate="firing", reason!=""}[1h]))
    eval_time: 150m
    exp_samples:
    - {labels: '{alertname="CSIProvisionerVolumesReported"}', value: 1}

- name: a pod with hostNetwork is replaced on its node during an outage
  interval: 1m
  input_series:
  # Nothing marks the series of the old pod as stale, so they overlap with the new ones, now and an hour later.
  - {series: 'driver_connected{job="csi-provisioner", namespace="n", instance="node:8080", pod="old", driver_name="d"}', values: '1x30'}
  - {series: 'controller_unanswered_creates{job="csi-provisioner", namespace="n", instance="node:8080", pod="old"}', values: '1x30'}
  - {series: 'controller_persistentvolumeclaim_provision_failing{job="csi-provisioner", namespace="n", instance="node:8080", pod="old", class="c"}', values: '1x30'}
  - {series: 'csi_sidecar_operations_seconds_count{job="csi-provisioner", namespace="n", instance="node:8080", pod="old", driver_name="d", method_name="/csi.v1.Controller/CreateVolume", grpc_status_code="Unavailable"}', values: '0+1x30'}
  - {series: 'driver_connected{job="csi-provisioner", namespace="n", instance="node:8080", pod="new", driver_name="d"}', values: '_x31 1x90'}
  - {series: 'controller_unanswered_creates{job="csi-provisioner", namespace="n", instance="node:8080", pod="new"}', values: '_x31 1x90'}
  - {series: 'controller_persistentvolumeclaim_provision_failing{job="csi-provisioner", namespace="n", instance="node:8080", pod="new", class="c"}', values: '_x31 1x90'}
  - {series: 'csi_sidecar_operations_seconds_count{job="csi-provisioner", namespace="n", instance="node:8080", pod="new", driver_name="d", method_name="/csi.v1.Controller/CreateVolume", grpc_status_code="Unavailable"}', values: '_x31 0+1x90'}
  - {series: 'workqueue_depth{job="csi-provisioner", namespace="n", instance="node:8080", pod="old", name="claims"}', values: '0x30'}
  promql_expr_test:
  - expr: count by (driver_name) (count_over_time(ALERTS{alertname="CSIProvisionerDriverFails", alertstate="firing"}[100m]) >= 100)
    eval_time: 119m30s
    exp_samples:
    - {labels: '{driver_name="d"}', value: 1}
  # The queue of the old pod doesn't count for the new one.
  - expr: count by (pod) (ALERTS{alertname="CSIProvisionerNotStarted"})
    eval_time: 32m
    exp_samples:
    - {labels: '{pod="new"}', value: 1}

- name: a pod of a StatefulSet with hostNetwork is replaced, and its successor has no driver yet
  interval: 1m
  input_series:
  - {series: 'driver_connected{job="csi-provisioner", namespace="n", instance="node:8080", pod="csi-0", driver_name="d"}', values: '1x20'}
  - {series: 'driver_connected{job="csi-provisioner", namespace="n", instance="node:8080", pod="csi-0", driver_name="unknown-driver"}', values: '_x21 0x5'}
  - {series: 'workqueue_depth{job="csi-provisioner", namespace="n", instance="node:8080", pod="csi-0", name="claims"}', values: '5x20'}
  - {series: 'workqueue_longest_running_processor_seconds{job="csi-provisioner", namespace="n", instance="node:8080", pod="csi-0", name="claims"}', values: '400x20'}
  promql_expr_test:
  - expr: count by (alertname) (ALERTS{driver_name="d", alertstate="firing"})
    eval_time: 22m
    exp_samples:
    - {labels: '{alertname="CSIProvisionerClaimsWaitForAWorker"}', value: 1}
    - {labels: '{alertname="CSIProvisionerWorkerStuck"}', value: 1}

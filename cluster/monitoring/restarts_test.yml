# Run with `promtool test rules restarts_test.yml`. The only node that is scraped stops after minute 30, and is back in
# minute 38. Each alert fires before, during and after that restart.
rule_files: [alerts.yml]
tests:
  - name: RaftschedNoLeader
    interval: 1m
    input_series:
      - series: raftsched_has_leader{job="raftsched", instance="a"}
        values: 0x30 stale _x6 0x5
    promql_expr_test:
      - expr: sum_over_time(count(ALERTS{alertname="RaftschedNoLeader", alertstate="firing"})[11m30s:1m])
        eval_time: 41m
        exp_samples: [{value: 12}]

  - name: RaftschedMemberMissing
    interval: 1m
    input_series:
      - series: raftsched_members{job="raftsched", instance="a"}
        values: 3x30 stale _x6 3x5
      - series: raftsched_members_connected{job="raftsched", instance="a"}
        values: 2x30 stale _x6 2x5
      - series: up{job="raftsched", instance="a"}
        values: 1x30 0x6 1x5
    promql_expr_test:
      - expr: sum_over_time(count(ALERTS{alertname="RaftschedMemberMissing", alertstate="firing"})[11m30s:1m])
        eval_time: 41m
        exp_samples: [{value: 12}]

  - name: RaftschedMajorityMissing
    interval: 1m
    input_series:
      - series: raftsched_members{job="raftsched", instance="a"}
        values: 3x30 stale _x6 3x5
      - series: raftsched_members_connected{job="raftsched", instance="a"}
        values: 1x30 stale _x6 1x5
      - series: up{job="raftsched", instance="a"}
        values: 1x30 0x6 1x5
    promql_expr_test:
      - expr: sum_over_time(count(ALERTS{alertname="RaftschedMajorityMissing", alertstate="firing"})[11m30s:1m])
        eval_time: 41m
        exp_samples: [{value: 12}]

  - name: RaftschedLeaderChanges
    interval: 1m
    input_series:
      - series: raftsched_leader_changes_total{job="raftsched", instance="a"}
        values: 1x26 3 5 7 9 stale _x6 1x5
    promql_expr_test:
      - expr: sum_over_time(count(ALERTS{alertname="RaftschedLeaderChanges", alertstate="firing"})[11m30s:1m])
        eval_time: 41m
        exp_samples: [{value: 12}]

  - name: RaftschedSlowDisk
    interval: 1m
    input_series:
      - series: raftsched_log_fsync_seconds_bucket{job="raftsched", instance="a", le="0.1"}
        values: 0+90x30 stale _x6 0+90x5
      - series: raftsched_log_fsync_seconds_bucket{job="raftsched", instance="a", le="0.25"}
        values: 0+100x30 stale _x6 0+100x5
      - series: raftsched_log_fsync_seconds_bucket{job="raftsched", instance="a", le="+Inf"}
        values: 0+100x30 stale _x6 0+100x5
    promql_expr_test:
      - expr: sum_over_time(count(ALERTS{alertname="RaftschedSlowDisk", alertstate="firing"})[11m30s:1m])
        eval_time: 41m
        exp_samples: [{value: 12}]

  - name: RaftschedRetentionExceedsDisk
    interval: 1m
    input_series:
      - series: raftsched_disk_filling{job="raftsched", instance="a"}
        values: 1x30 stale _x6 1x5
      - series: raftsched_disk_full_in_seconds{job="raftsched", instance="a"}
        values: 9000x30 stale _x6 9000x5
    promql_expr_test:
      - expr: sum_over_time(count(ALERTS{alertname="RaftschedRetentionExceedsDisk", alertstate="firing"})[11m30s:1m])
        eval_time: 41m
        exp_samples: [{value: 12}]

  - name: RaftschedSizeBudgetUnmet
    interval: 1m
    input_series:
      - series: raftsched_size_budget_unmet{job="raftsched", instance="a"}
        values: 1x30 stale _x6 1x5
    promql_expr_test:
      - expr: sum_over_time(count(ALERTS{alertname="RaftschedSizeBudgetUnmet", alertstate="firing"})[11m30s:1m])
        eval_time: 41m
        exp_samples: [{value: 12}]

  - name: RaftschedDiskFillingUp
    interval: 1m
    input_series:
      - series: raftsched_disk_room_bytes{job="raftsched", instance="a"}
        values: 2000-10x30 stale _x6 1620-10x5
      - series: raftsched_disk_reserve_bytes{job="raftsched", instance="a"}
        values: 500x30 stale _x6 500x5
    promql_expr_test:
      - expr: sum_over_time(count(ALERTS{alertname="RaftschedDiskFillingUp", alertstate="firing"})[11m30s:1m])
        eval_time: 41m
        exp_samples: [{value: 12}]

  - name: RaftschedDiskFull
    interval: 1m
    input_series:
      - series: raftsched_disk_room_bytes{job="raftsched", instance="a"}
        values: 90x30 stale _x6 90x5
      - series: raftsched_disk_reserve_bytes{job="raftsched", instance="a"}
        values: 100x30 stale _x6 100x5
    promql_expr_test:
      - expr: sum_over_time(count(ALERTS{alertname="RaftschedDiskFull", alertstate="firing"})[11m30s:1m])
        eval_time: 41m
        exp_samples: [{value: 12}]

  - name: RaftschedFailedCalls
    interval: 1m
    input_series:
      - series: raftsched_rpcs_total{job="raftsched", instance="a", code="OK"}
        values: 0+100x30 stale _x6 0+100x5
      - series: raftsched_rpcs_total{job="raftsched", instance="a", code="INTERNAL"}
        values: 0+5x30 stale _x6 0+5x5
    promql_expr_test:
      - expr: sum_over_time(count(ALERTS{alertname="RaftschedFailedCalls", alertstate="firing"})[11m30s:1m])
        eval_time: 41m
        exp_samples: [{value: 12}]

  - name: RaftschedDiverged
    interval: 1m
    input_series:
      - series: raftsched_diverged{job="raftsched", instance="a"}
        values: 1x30 stale _x6 1x5
    promql_expr_test:
      - expr: sum_over_time(count(ALERTS{alertname="RaftschedDiverged", alertstate="firing"})[11m30s:1m])
        eval_time: 41m
        exp_samples: [{value: 12}]

  - name: RaftschedNodeOverloaded
    interval: 1m
    input_series:
      - series: raftsched_overloaded{job="raftsched", instance="a"}
        values: 1x30 stale _x6 1x5
    promql_expr_test:
      - expr: sum_over_time(count(ALERTS{alertname="RaftschedNodeOverloaded", alertstate="firing"})[11m30s:1m])
        eval_time: 41m
        exp_samples: [{value: 12}]

  - name: RaftschedClockOff
    interval: 1m
    input_series:
      - series: raftsched_clock_offset_seconds{job="raftsched", instance="a"}
        values: 2x30 stale _x6 2x5
    promql_expr_test:
      - expr: sum_over_time(count(ALERTS{alertname="RaftschedClockOff", alertstate="firing"})[11m30s:1m])
        eval_time: 41m
        exp_samples: [{value: 12}]

  - name: RaftschedCertificateExpiring
    interval: 1m
    input_series:
      - series: raftsched_certificate_expiry_timestamp_seconds{job="raftsched", instance="a"}
        values: 9000x30 stale _x6 9000x5
    promql_expr_test:
      - expr: sum_over_time(count(ALERTS{alertname="RaftschedCertificateExpiring", alertstate="firing"})[11m30s:1m])
        eval_time: 41m
        exp_samples: [{value: 12}]

  - name: RaftschedCredentialUnusable
    interval: 1m
    input_series:
      - series: raftsched_credential_unusable{job="raftsched", instance="a"}
        values: 1x30 stale _x6 1x5
      - series: raftsched_build_info{job="raftsched", instance="a"}
        values: 1x30 stale _x6 1x5
    promql_expr_test:
      - expr: sum_over_time(count(ALERTS{alertname="RaftschedCredentialUnusable", alertstate="firing"})[11m30s:1m])
        eval_time: 41m
        exp_samples: [{value: 12}]

  - name: RaftschedQueueStalled
    interval: 1m
    input_series:
      - series: raftsched_jobs{job="raftsched", instance="a"}
        values: 1x30 stale _x6 1x5
      - series: raftsched_queue_oldest_ready_seconds{job="raftsched", instance="a", queue="mail"}
        values: 900x30 stale _x6 900x5
      - series: raftsched_queue_oldest_ready_seconds{job="raftsched", instance="a", queue="held"}
        values: 900x30 stale _x6 900x5
      - series: raftsched_queue_paused{job="raftsched", instance="a", queue="held"}
        values: 1x30 stale _x6 1x5
    promql_expr_test:
      - expr: sum_over_time(count(ALERTS{alertname="RaftschedQueueStalled", alertstate="firing"})[11m30s:1m])
        eval_time: 41m
        exp_samples: [{value: 12}]

  - name: RaftschedQueueWithoutWorkers
    interval: 1m
    input_series:
      - series: raftsched_jobs{job="raftsched", instance="a"}
        values: 1x30 stale _x6 1x5
      - series: raftsched_queue_ready{job="raftsched", instance="a", queue="mail"}
        values: 7x30 stale _x6 7x5
      - series: raftsched_queue_workers{job="raftsched", instance="a", queue="mail"}
        values: 0x30 stale _x6 0x5
    promql_expr_test:
      - expr: sum_over_time(count(ALERTS{alertname="RaftschedQueueWithoutWorkers", alertstate="firing"})[11m30s:1m])
        eval_time: 41m
        exp_samples: [{value: 12}]

  - name: RaftschedFiringLate
    interval: 1m
    input_series:
      - series: raftsched_jobs{job="raftsched", instance="a"}
        values: 1x30 stale _x6 1x5
      - series: raftsched_fire_behind_seconds{job="raftsched", instance="a"}
        values: 9x30 stale _x6 9x5
    promql_expr_test:
      - expr: sum_over_time(count(ALERTS{alertname="RaftschedFiringLate", alertstate="firing"})[11m30s:1m])
        eval_time: 41m
        exp_samples: [{value: 12}]

  - name: RaftschedRunsMissed
    interval: 1m
    input_series:
      - series: raftsched_last_occurrence_timestamp_seconds{job="raftsched", instance="a", reason="overlap"}
        values: _x29 1740x1 stale _x6
    promql_expr_test:
      - expr: sum_over_time(count(ALERTS{alertname="RaftschedRunsMissed", alertstate="firing"})[11m30s:1m])
        eval_time: 41m
        exp_samples: [{value: 12}]

  - name: RaftschedNewDeadLetters
    interval: 1m
    input_series:
      - series: raftsched_last_occurrence_timestamp_seconds{job="raftsched", instance="a", outcome="dead_letter"}
        values: _x29 1740x1 stale _x6
      - series: raftsched_dead_letters{job="raftsched", instance="a", namespace="unscraped"}
        values: 0x30 stale _x6 3x5
    promql_expr_test:
      - expr: sum_over_time(count(ALERTS{alertname="RaftschedNewDeadLetters", alertstate="firing"})[11m30s:1m])
        eval_time: 41m
        exp_samples: [{value: 16}]

  - name: RaftschedJobSilent
    interval: 1m
    input_series:
      - series: raftsched_jobs{job="raftsched", instance="a"}
        values: 1x30 stale _x6 1x5
      - series: raftsched_job_awaited_run_timestamp_seconds{job="raftsched", instance="a", job_id="7"}
        values: -4000x30 stale _x6 -4000x5
      - series: raftsched_job_awaited_run_timestamp_seconds{job="raftsched", instance="a", job_id="deleted"}
        values: -4000x19 stale
    promql_expr_test:
      - expr: sum_over_time(count(ALERTS{alertname="RaftschedJobSilent", alertstate="firing"})[11m30s:1m])
        eval_time: 41m
        exp_samples: [{value: 12}]

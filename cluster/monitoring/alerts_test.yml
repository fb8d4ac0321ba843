# Run with `promtool test rules alerts_test.yml`. Each alert is inactive, then fires, then clears.
# The input series have one sample per minute.
rule_files: [alerts.yml]
tests:
  - name: RaftschedNoLeader
    interval: 1m
    input_series:
      - series: raftsched_has_leader{job="raftsched", instance="a"}
        values: 1 0 0 1
    promql_expr_test:
      - expr: &NoLeader count(ALERTS{alertname="RaftschedNoLeader", alertstate="firing"})
        eval_time: 1m
        exp_samples: []
      - {expr: *NoLeader, eval_time: 2m, exp_samples: [{value: 1}]}
      - {expr: *NoLeader, eval_time: 3m, exp_samples: []}

  - name: RaftschedMemberMissing
    interval: 1m
    input_series:
      - series: raftsched_members{job="raftsched", instance="a"}
        values: 3x30
      - series: raftsched_members_connected{job="raftsched", instance="a"}
        values: 2x22 3x7
    promql_expr_test:
      - expr: &MemberMissing count(ALERTS{alertname="RaftschedMemberMissing", alertstate="firing"})
        eval_time: 19m
        exp_samples: []
      - {expr: *MemberMissing, eval_time: 20m, exp_samples: [{value: 1}]}
      - {expr: *MemberMissing, eval_time: 23m, exp_samples: []}

  - name: RaftschedMajorityMissing
    interval: 1m
    input_series:
      - series: raftsched_members{job="raftsched", instance="a"}
        values: 3 3 stale _ _ 3
      - series: raftsched_members_connected{job="raftsched", instance="a"}
        values: 1 1 stale _ _ 2
      - series: up{job="raftsched", instance="a"}
        values: 1 1 0 0 0 1
    promql_expr_test:
      - expr: &MajorityMissing count(ALERTS{alertname="RaftschedMajorityMissing", alertstate="firing"})
        eval_time: 2m
        exp_samples: []
      - {expr: *MajorityMissing, eval_time: 3m, exp_samples: [{value: 1}]}
      - {expr: *MajorityMissing, eval_time: 5m, exp_samples: []}

  - name: RaftschedLeaderChanges
    interval: 1m
    input_series:
      - series: raftsched_leader_changes_total{job="raftsched", instance="a"}
        values: 1x20 2 3 4 5x20
    promql_expr_test:
      - expr: &LeaderChanges count(ALERTS{alertname="RaftschedLeaderChanges", alertstate="firing"})
        eval_time: 23m
        exp_samples: []
      - {expr: *LeaderChanges, eval_time: 24m, exp_samples: [{value: 1}]}
      - {expr: *LeaderChanges, eval_time: 40m, exp_samples: []}

  - name: RaftschedSlowDisk
    interval: 1m
    input_series:
      - series: raftsched_log_fsync_seconds_bucket{job="raftsched", instance="a", le="0.1"}
        values: 0+90x15 1450+100x15
      - series: raftsched_log_fsync_seconds_bucket{job="raftsched", instance="a", le="0.25"}
        values: 0+100x31
      - series: raftsched_log_fsync_seconds_bucket{job="raftsched", instance="a", le="+Inf"}
        values: 0+100x31
    promql_expr_test:
      - expr: &SlowDisk count(ALERTS{alertname="RaftschedSlowDisk", alertstate="firing"})
        eval_time: 9m
        exp_samples: []
      - {expr: *SlowDisk, eval_time: 12m, exp_samples: [{value: 1}]}
      - {expr: *SlowDisk, eval_time: 25m, exp_samples: []}

  - name: RaftschedRetentionExceedsDisk
    interval: 1m
    input_series:
      - series: raftsched_disk_filling{job="raftsched", instance="a"}
        values: 1x20 0x9
      - series: raftsched_disk_full_in_seconds{job="raftsched", instance="a"}
        values: 9000x30
    promql_expr_test:
      - expr: &RetentionExceedsDisk count(ALERTS{alertname="RaftschedRetentionExceedsDisk", alertstate="firing"})
        eval_time: 4m
        exp_samples: []
      - {expr: *RetentionExceedsDisk, eval_time: 5m, exp_samples: [{value: 1}]}
      - {expr: *RetentionExceedsDisk, eval_time: 22m, exp_samples: []}

  - name: RaftschedSizeBudgetUnmet
    interval: 1m
    input_series:
      - series: raftsched_size_budget_unmet{job="raftsched", instance="a"}
        values: 1x20 0x9
    promql_expr_test:
      - expr: &SizeBudgetUnmet count(ALERTS{alertname="RaftschedSizeBudgetUnmet", alertstate="firing"})
        eval_time: 14m
        exp_samples: []
      - {expr: *SizeBudgetUnmet, eval_time: 15m, exp_samples: [{value: 1}]}
      - {expr: *SizeBudgetUnmet, eval_time: 22m, exp_samples: []}

  - name: RaftschedDiskFillingUp
    interval: 1m
    input_series:
      - series: raftsched_disk_room_bytes{job="raftsched", instance="a"}
        values: 2000-10x30 1700x90
      - series: raftsched_disk_reserve_bytes{job="raftsched", instance="a"}
        values: 500x120
      # One import, and a log that grows to its bound on a large disk.
      - series: raftsched_disk_room_bytes{job="raftsched", instance="b"}
        values: 9000 1500x119
      - series: raftsched_disk_reserve_bytes{job="raftsched", instance="b"}
        values: 500x120
      - series: raftsched_disk_room_bytes{job="raftsched", instance="c"}
        values: 9000-200x15 6000x104
      - series: raftsched_disk_reserve_bytes{job="raftsched", instance="c"}
        values: 500x120
    promql_expr_test:
      - expr: &DiskFillingUp count(ALERTS{alertname="RaftschedDiskFillingUp", alertstate="firing"})
        eval_time: 10m
        exp_samples: []
      - {expr: *DiskFillingUp, eval_time: 20m, exp_samples: [{value: 1}]}
      - {expr: *DiskFillingUp, eval_time: 100m, exp_samples: []}

  - name: RaftschedDiskFull
    interval: 1m
    input_series:
      - series: raftsched_disk_room_bytes{job="raftsched", instance="a"}
        values: 200 90 90 200
      - series: raftsched_disk_reserve_bytes{job="raftsched", instance="a"}
        values: 100x3
    promql_expr_test:
      - expr: &DiskFull count(ALERTS{alertname="RaftschedDiskFull", alertstate="firing"})
        eval_time: 1m
        exp_samples: []
      - {expr: *DiskFull, eval_time: 2m, exp_samples: [{value: 1}]}
      - {expr: *DiskFull, eval_time: 3m, exp_samples: []}

  - name: RaftschedFailedCalls
    interval: 1m
    input_series:
      - series: raftsched_rpcs_total{job="raftsched", instance="a", code="NOT_FOUND"}
        values: 0+100x40
      - series: raftsched_rpcs_total{job="raftsched", instance="a", code="UNAVAILABLE"}
        values: 0x10 5+5x10 55x20
    promql_expr_test:
      - expr: &FailedCalls count(ALERTS{alertname="RaftschedFailedCalls", alertstate="firing"})
        eval_time: 10m
        exp_samples: []
      - {expr: *FailedCalls, eval_time: 19m, exp_samples: [{value: 1}]}
      - {expr: *FailedCalls, eval_time: 30m, exp_samples: []}

  - name: RaftschedDiverged
    interval: 1m
    input_series:
      - series: raftsched_diverged{job="raftsched", instance="a"}
        values: 0 1 0
    promql_expr_test:
      - expr: &Diverged count(ALERTS{alertname="RaftschedDiverged", alertstate="firing"})
        eval_time: 0m
        exp_samples: []
      - {expr: *Diverged, eval_time: 1m, exp_samples: [{value: 1}]}
      - {expr: *Diverged, eval_time: 2m, exp_samples: []}

  - name: RaftschedNodeOverloaded
    interval: 1m
    input_series:
      - series: raftsched_overloaded{job="raftsched", instance="a"}
        values: 0x9 1x9 0 1x9 0x10
      - series: raftsched_overloaded{job="raftsched", instance="burst"}
        values: 0x14 1x4 0x20
    promql_expr_test:
      - expr: &NodeOverloaded count(ALERTS{alertname="RaftschedNodeOverloaded", alertstate="firing"})
        eval_time: 20m
        exp_samples: []
      - {expr: *NodeOverloaded, eval_time: 27m, exp_samples: [{value: 1}]}
      - {expr: *NodeOverloaded, eval_time: 38m, exp_samples: []}

  - name: RaftschedClockOff
    interval: 1m
    input_series:
      - series: raftsched_clock_offset_seconds{job="raftsched", instance="a"}
        values: 0.5 -2 -2 -2 0
    promql_expr_test:
      - expr: &ClockOff count(ALERTS{alertname="RaftschedClockOff", alertstate="firing"})
        eval_time: 2m
        exp_samples: []
      - {expr: *ClockOff, eval_time: 3m, exp_samples: [{value: 1}]}
      - {expr: *ClockOff, eval_time: 4m, exp_samples: []}

  - name: RaftschedCertificateExpiring
    interval: 1m
    input_series:
      - series: raftsched_certificate_expiry_timestamp_seconds{job="raftsched", instance="a", use="node"}
        values: 2592100x2 9000000
    promql_expr_test:
      - expr: &CertificateExpiring count(ALERTS{alertname="RaftschedCertificateExpiring", alertstate="firing"})
        eval_time: 1m
        exp_samples: []
      - {expr: *CertificateExpiring, eval_time: 2m, exp_samples: [{value: 1}]}
      - {expr: *CertificateExpiring, eval_time: 3m, exp_samples: []}

  - name: RaftschedCredentialUnusable
    interval: 1m
    input_series:
      - series: raftsched_credential_unusable{job="raftsched", instance="a", file="node.pem", cause="expired"}
        values: _ 1 1 stale
      - series: raftsched_build_info{job="raftsched", instance="a"}
        values: 1x4
    promql_expr_test:
      - expr: &CredentialUnusable count(ALERTS{alertname="RaftschedCredentialUnusable", alertstate="firing"})
        eval_time: 1m
        exp_samples: []
      - {expr: *CredentialUnusable, eval_time: 2m, exp_samples: [{value: 1}]}
      - {expr: *CredentialUnusable, eval_time: 3m, exp_samples: []}

  - name: RaftschedQueueStalled
    interval: 1m
    input_series:
      - series: raftsched_queue_oldest_ready_seconds{job="raftsched", instance="a", queue="mail"}
        values: 0+60x8 0
      - series: raftsched_queue_oldest_ready_seconds{job="raftsched", instance="a", queue="held"}
        values: 900x9
      - series: raftsched_queue_paused{job="raftsched", instance="a", queue="held"}
        values: 1x9
    promql_expr_test:
      - expr: &QueueStalled count(ALERTS{alertname="RaftschedQueueStalled", alertstate="firing"})
        eval_time: 6m
        exp_samples: []
      - {expr: *QueueStalled, eval_time: 7m, exp_samples: [{value: 1}]}
      - {expr: *QueueStalled, eval_time: 9m, exp_samples: []}

  - name: RaftschedQueueWithoutWorkers
    interval: 1m
    input_series:
      - series: raftsched_queue_ready{job="raftsched", instance="a", queue="mail"}
        values: 0x4 7x4
      - series: raftsched_queue_workers{job="raftsched", instance="a", queue="mail"}
        values: 0x7 1
    promql_expr_test:
      - expr: &QueueWithoutWorkers count(ALERTS{alertname="RaftschedQueueWithoutWorkers", alertstate="firing"})
        eval_time: 6m
        exp_samples: []
      - {expr: *QueueWithoutWorkers, eval_time: 7m, exp_samples: [{value: 1}]}
      - {expr: *QueueWithoutWorkers, eval_time: 8m, exp_samples: []}

  - name: RaftschedFiringLate
    interval: 1m
    input_series:
      - series: raftsched_fire_behind_seconds{job="raftsched", instance="a"}
        values: 1 9 9 9 0
    promql_expr_test:
      - expr: &FiringLate count(ALERTS{alertname="RaftschedFiringLate", alertstate="firing"})
        eval_time: 2m
        exp_samples: []
      - {expr: *FiringLate, eval_time: 3m, exp_samples: [{value: 1}]}
      - {expr: *FiringLate, eval_time: 4m, exp_samples: []}

  - name: RaftschedRunsMissed
    interval: 1m
    input_series:
      - series: raftsched_last_occurrence_timestamp_seconds{job="raftsched", instance="a", reason="overlap"}
        values: _ _ 120x20
      - series: raftsched_last_occurrence_timestamp_seconds{job="raftsched", instance="a", reason="paused"}
        values: 0+60x20
    promql_expr_test:
      - expr: &RunsMissed count(ALERTS{alertname="RaftschedRunsMissed", alertstate="firing"})
        eval_time: 1m
        exp_samples: []
      - {expr: *RunsMissed, eval_time: 2m, exp_samples: [{value: 1}]}
      - {expr: *RunsMissed, eval_time: 17m, exp_samples: []}

  - name: RaftschedNewDeadLetters
    interval: 1m
    input_series:
      - series: raftsched_last_occurrence_timestamp_seconds{job="raftsched", instance="a", outcome="dead_letter"}
        values: _ _ 120x20
    promql_expr_test:
      - expr: &NewDeadLetters count(ALERTS{alertname="RaftschedNewDeadLetters", alertstate="firing"})
        eval_time: 1m
        exp_samples: []
      - {expr: *NewDeadLetters, eval_time: 2m, exp_samples: [{value: 1}]}
      - {expr: *NewDeadLetters, eval_time: 17m, exp_samples: []}

  - name: RaftschedJobSilent
    interval: 1m
    input_series:
      - series: raftsched_job_awaited_run_timestamp_seconds{job="raftsched", instance="a", job_id="7"}
        values: 600x480 87000
    promql_expr_test:
      - expr: &JobSilent count(ALERTS{alertname="RaftschedJobSilent", alertstate="firing"})
        eval_time: 70m
        exp_samples: []
      - {expr: *JobSilent, eval_time: 480m, exp_samples: [{value: 1}]}
      - {expr: *JobSilent, eval_time: 481m, exp_samples: []}

# Alert rules for Prometheus. Each cluster needs a separate scrape job, whose name begins with "raftsched".
#
# A node's restart must not silence an alert. A rule about a node therefore uses that node's last values. A rule about
# the cluster's state falls back to the last values only while no node is serving. It detects that case by the absence
# of raftsched_jobs, which every serving node exports.
groups:
  - name: raftsched-cluster
    rules:
      - alert: RaftschedNoLeader
        expr: last_over_time(raftsched_has_leader[10m]) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has no leader."
          description: "Run `raftsched cluster status`, and bring a majority of the nodes back."

      - alert: RaftschedMemberMissing
        expr: |
          max by (job) (raftsched_members - raftsched_members_connected) > 0
          or count by (job) (up{job=~"raftsched.*"} == 0)
        for: 20m
        labels: {severity: warning}
        annotations:
          summary: "A member is missing."
          description: "Start the node again, or replace it; see docs/operating/membership.md."

      - alert: RaftschedMajorityMissing
        expr: |
          max by (job) (raftsched_members_connected / raftsched_members) <= 0.5
          or max by (job) (up{job=~"raftsched.*"}) == 0
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: "A majority of the nodes is missing, so no job starts."
          description: "Bring the nodes back; see docs/operating/troubleshooting.md."

      - alert: RaftschedLeaderChanges
        expr: max by (job) (increase(raftsched_leader_changes_total[15m])) >= 4
        labels: {severity: warning}
        annotations:
          summary: "The leader has changed four times in 15 minutes."
          description: "Look for slow disks, overloaded machines and lost packets."

      - alert: RaftschedSlowDisk
        expr: |
          (
            histogram_quantile(0.99, rate(raftsched_log_fsync_seconds_bucket[5m])) >= 0
            or histogram_quantile(0.99, rate(raftsched_log_fsync_seconds_bucket[15m]))
          ) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Synced writes on {{ $labels.instance }} take more than 100 ms."
          description: "Give the data directory a faster disk, or a disk of its own."

      - alert: RaftschedRetentionExceedsDisk
        expr: last_over_time(raftsched_disk_full_in_seconds[10m]) and last_over_time(raftsched_disk_filling[10m]) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The state will fill the disk of {{ $labels.instance }} in {{ $value | humanizeDuration }}."
          description: "`raftsched cluster status` names the retention that would fit."

      - alert: RaftschedSizeBudgetUnmet
        expr: max by (job) (last_over_time(raftsched_size_budget_unmet[10m])) == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The state stays larger than its size budget."
          description: "`raftsched cluster status` says what takes the space."

      # This rule also sees other programs. It waits until room is scarce, since it cannot know when a growth will end.
      - alert: RaftschedDiskFillingUp
        expr: |
          predict_linear(raftsched_disk_room_bytes[10m], 4 * 3600) < last_over_time(raftsched_disk_reserve_bytes[10m])
          and last_over_time(raftsched_disk_room_bytes[10m]) < 4 * last_over_time(raftsched_disk_reserve_bytes[10m])
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} will be full within four hours."
          description: "Add space or shorten retention; see docs/operating/full-disks.md."

      - alert: RaftschedDiskFull
        expr: last_over_time(raftsched_disk_room_bytes[10m]) < last_over_time(raftsched_disk_reserve_bytes[10m])
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.instance }} is down to its reserve."
          description: "Add space or delete jobs; see docs/operating/full-disks.md."

      - alert: RaftschedFailedCalls
        expr: |
          (
            sum by (job) (rate(raftsched_rpcs_total{code=~"INTERNAL|UNAVAILABLE|RESOURCE_EXHAUSTED|DEADLINE_EXCEEDED"}[5m]))
            / sum by (job) (rate(raftsched_rpcs_total[5m])) >= 0
            or sum by (job) (rate(raftsched_rpcs_total{code=~"INTERNAL|UNAVAILABLE|RESOURCE_EXHAUSTED|DEADLINE_EXCEEDED"}[15m]))
            / sum by (job) (rate(raftsched_rpcs_total[15m]))
          ) > 0.01
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "More than 1 % of the calls fail with server-side errors."
          description: "Read the reasons in the nodes' logs."

      - alert: RaftschedDiverged
        expr: last_over_time(raftsched_diverged[10m]) == 1
        labels: {severity: critical}
        annotations:
          summary: "The state of {{ $labels.instance }} is corrupt."
          description: "Stop the node and run `raftsched repair`; see docs/operating/corruption.md."

      - alert: RaftschedNodeOverloaded
        # An average, because a node near its limit is overloaded on and off. A burst of a few minutes is normal.
        expr: avg_over_time(raftsched_overloaded[10m]) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot keep up with its workers."
          description: "More workers will not help. Check the node's CPU and disk; see docs/operating/troubleshooting.md."

      - alert: RaftschedClockOff
        expr: abs(last_over_time(raftsched_clock_offset_seconds[10m])) > 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The clock of {{ $labels.instance }} is off by more than a second."
          description: "Check NTP on that machine; see docs/operating/clocks.md."

      - alert: RaftschedCertificateExpiring
        expr: last_over_time(raftsched_certificate_expiry_timestamp_seconds[10m]) - time() < 30 * 86400
        labels: {severity: warning}
        annotations:
          summary: "The {{ $labels.use }} certificate of {{ $labels.instance }} expires within 30 days."
          description: "Rotate the certificate; see docs/operating/tls.md."

      - alert: RaftschedCredentialUnusable
        expr: |
          raftsched_credential_unusable
          or last_over_time(raftsched_credential_unusable[10m]) unless on (job, instance) raftsched_build_info
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot use {{ $labels.file }} ({{ $labels.cause }})."
          description: "raftsched cluster status gives the details; see docs/operating/tls.md."

  - name: raftsched-jobs
    rules:
      - alert: RaftschedQueueStalled
        expr: |
          (
            min by (job, queue) (raftsched_queue_oldest_ready_seconds)
            or min by (job, queue) (last_over_time(raftsched_queue_oldest_ready_seconds[10m]))
            unless on (job) raftsched_jobs
          ) > 60
          unless on (job, queue) (
            raftsched_queue_paused or last_over_time(raftsched_queue_paused[10m]) unless on (job) raftsched_jobs
          )
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Executions in the queue {{ $labels.queue }} wait for more than a minute."
          description: "Run `raftsched why --queue {{ $labels.queue }}`."

      - alert: RaftschedQueueWithoutWorkers
        expr: |
          (
            min by (job, queue) (raftsched_queue_ready)
            or min by (job, queue) (last_over_time(raftsched_queue_ready[10m]))
            unless on (job) raftsched_jobs
          ) > 0
          and (
            max by (job, queue) (raftsched_queue_workers)
            or max by (job, queue) (last_over_time(raftsched_queue_workers[10m]))
            unless on (job) raftsched_jobs
          ) == 0
          unless on (job, queue) (
            raftsched_queue_paused or last_over_time(raftsched_queue_paused[10m]) unless on (job) raftsched_jobs
          )
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The queue {{ $labels.queue }} has ready executions but no worker."
          description: "Start a worker with `--queue {{ $labels.queue }}`."

      - alert: RaftschedFiringLate
        expr: |
          (
            min by (job) (raftsched_fire_behind_seconds)
            or min by (job) (last_over_time(raftsched_fire_behind_seconds[10m]))
            unless on (job) raftsched_jobs
          ) > 5
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Due jobs fire more than five seconds late."
          description: "Check the nodes' load, and spread large bursts with jitter."

      - alert: RaftschedRunsMissed
        expr: |
          time() - max by (job, namespace, reason) (
            max_over_time(
              raftsched_last_occurrence_timestamp_seconds{reason=~"overlap|catch_up|start_deadline|upstream"}[15m]
            )
          ) < 900
        labels: {severity: warning}
        annotations:
          summary: "Runs in the namespace {{ $labels.namespace }} were skipped ({{ $labels.reason }})."
          description: "Find the jobs in the dashboard; see docs/missed-and-overlapping-runs.md."

      - alert: RaftschedNewDeadLetters
        # The second condition uses the replicated count, in case the node that counted the event died before a scrape.
        expr: |
          time() - max by (job, namespace) (
            max_over_time(raftsched_last_occurrence_timestamp_seconds{outcome="dead_letter"}[15m])
          ) < 900
          or max by (job, namespace) (last_over_time(raftsched_dead_letters{namespace!="other"}[10m]))
          > max by (job, namespace) (max_over_time(raftsched_dead_letters[10m] offset 15m))
        labels: {severity: warning}
        annotations:
          summary: "Executions in the namespace {{ $labels.namespace }} have failed permanently."
          description: "Run `raftsched dead-letter list`."

      - alert: RaftschedJobSilent
        expr: |
          time() - (
            max by (job, namespace, name, job_id) (raftsched_job_awaited_run_timestamp_seconds)
            or max by (job, namespace, name, job_id) (last_over_time(raftsched_job_awaited_run_timestamp_seconds[10m]))
            unless on (job) raftsched_jobs
          ) > 3600
        labels: {severity: critical}
        annotations:
          summary: "The job {{ or $labels.name $labels.job_id }} was due over an hour ago and has not succeeded."
          description: "Run `raftsched why {{ $labels.job_id }}`."

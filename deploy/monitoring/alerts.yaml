# Alerts of DeCube, for `rule_files` of Prometheus. `decube manual monitoring-reference` has their actions.
groups:
  - name: decube
    rules:
      - alert: DecubeDown
        expr: up{job="decube"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot be scraped"

      - alert: DecubeUnhealthy
        expr: decube_healthy == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot write to its store, or cannot decrypt it"

      - alert: DecubeStoreStopped
        expr: decube_store_latched == 1
        labels: {severity: critical}
        annotations:
          summary: "the store of {{ $labels.instance }} rejects writes"
          description: "An IO error or a defect stopped it; the log has the reason. Repair the disk and restart the server."

      - alert: DecubeStorageUpkeepFails
        expr: increase(decube_store_storage_failures_total[15m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "checkpoints or the removal of old log files fail on {{ $labels.instance }}"
          description: "Until they succeed, the log grows. The server's log has the reason."

      - alert: DecubeQuotaNearlyUsed
        expr: decube_store_db_size_bytes > 0.9 * decube_store_quota_bytes
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has used 90 % of etcd.quota_backend_bytes"
          description: "At the quota, writes are rejected. Delete keys, compact, or raise the quota."

      - alert: DecubeNoSpace
        expr: decube_store_alarms > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} rejects writes that need space"
          description: "It has reached etcd.quota_backend_bytes. Delete, compact, then disarm."

      - alert: DecubeHttpErrors
        expr: sum by (instance) (rate(decube_http_requests_total{status=~"5.."}[5m])) > 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} fails {{ $value | humanize }} requests a second with 5xx"

      - alert: DecubeHttpSlow
        expr: >-
          histogram_quantile(0.95, sum by (instance, le)
          (rate(decube_http_request_duration_seconds_bucket[5m]))) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "5 % of the requests to {{ $labels.instance }} take longer than a second"

      - alert: DecubeGrpcErrors
        expr: >-
          sum by (instance)
          (rate(decube_grpc_requests_total{code=~"INTERNAL|UNAVAILABLE|UNKNOWN|DATA_LOSS"}[5m])) > 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "gRPC calls to {{ $labels.instance }} fail"

      - alert: DecubeCpuBusy
        expr: decube_cpu_usage > 90
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanize }} % of its CPU"

      - alert: DecubeMemoryNearlyUsed
        expr: decube_memory_usage / decube_memory_limit > 0.9
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has used {{ $value | humanizePercentage }} of its memory"

      - alert: DecubePortBudgetFull
        expr: rate(decube_port_evictions_total[5m]) + rate(decube_port_rejections_total[5m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "the {{ $labels.port }} port of {{ $labels.instance }} has no memory left for some clients ({{ $labels.clients }})"

      - alert: DecubeDiskNearlyFull
        expr: decube_disk_usage / decube_disk_total > 0.9
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "the disk of {{ $labels.instance }} is {{ $value | humanizePercentage }} full"

      - alert: DecubeSnapshotsFail
        expr: increase(decube_snapshots_total{result="failed"}[2h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} could not create a snapshot"

      - alert: DecubeReplicationLag
        expr: decube_replication_lag_seconds > 10
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "the data of {{ $labels.instance }} is {{ $value | humanizeDuration }} older than its primary's"

      - alert: DecubeStandbyLag
        expr: decube_replication_peer_lag_seconds > 10
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.peer }} is {{ $value | humanizeDuration }} behind {{ $labels.instance }}"

      - alert: DecubePeerAway
        expr: decube_replication_peer_connected == 0 and on (instance) decube_replication_is_primary == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot connect to {{ $labels.peer }}: a replica is missing"

      - alert: DecubeTwoPrimaries
        expr: decube_replication_conflict == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} and another primary reject each other"

      - alert: DecubeNoLeader
        expr: sum(decube_is_leader) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "there is no leader"

      - alert: DecubeUnreadableRows
        expr: increase(decube_registry_unreadable_rows_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot read some stored objects"

      - alert: DecubeCertificateExpires
        expr: decube_tls_certificate_not_after_timestamp_seconds - time() < 14 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "a certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"

      - alert: DecubeClientCaExpires
        expr: min by (job, instance) (decube_tls_client_ca_not_after_timestamp_seconds) - time() < 30 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "a client CA of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"

  # `job` excludes the kube-apiservers of the same Prometheus. The errors and durations of streams
  # and proxied requests are those of nodes and pods.
  - name: decube-orchestrator
    rules:
      - alert: DecubeKubernetesApiErrors
        expr: >-
          sum by (instance) (rate(apiserver_request_total{job="decube", code=~"5..",
          subresource!~"attach|exec|log|portforward|proxy"}[5m])) > 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "the Kubernetes API of {{ $labels.instance }} fails {{ $value | humanize }} requests a second"

      - alert: DecubeKubernetesApiSlow
        # Kubernetes' objective for requests that concern one object.
        expr: >-
          histogram_quantile(0.99, sum by (instance, le)
          (rate(apiserver_request_duration_seconds_bucket{job="decube", verb!~"LIST|WATCH|DELETECOLLECTION",
          subresource!~"attach|exec|log|portforward|proxy"}[5m]))) > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "1 % of the Kubernetes requests to {{ $labels.instance }} take longer than a second"

      - alert: DecubeControllerFails
        expr: decube_controller_failing_keys > 0 or increase(decube_controller_restarts_total[5m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.controller }} keeps failing on {{ $labels.instance }}"

      - alert: DecubeControllerBacklog
        expr: decube_controller_queue_depth > 100
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} objects wait for {{ $labels.controller }}"

      - alert: DecubeUnreadableObjects
        expr: decube_orchestrator_unreadable_objects > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot read {{ $value }} of its {{ $labels.resource }}"

  # Each server reports the queues and schedules of the whole cluster (max), and counts its own
  # events (sum). `job` keeps the clusters of one Prometheus apart.
  - name: decube-jobs
    rules:
      - alert: DecubeJobFails
        # The range bridges the restart of a server, which forgets both times.
        expr: >-
          max by (job, job_name) (max_over_time(decube_job_last_failure_timestamp_seconds[1d]))
          > max by (job, job_name) (max_over_time(decube_job_last_success_timestamp_seconds[1d]))
          > time() - 86400
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "the last run of {{ $labels.job_name }} has failed"

      - alert: DecubeRunsWithoutExecutor
        expr: max by (job, job_name) (decube_job_runs_pending{reason="no_executor"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "no connected executor can take the runs of {{ $labels.job_name }}"

      - alert: DecubeRunsBlocked
        expr: max by (job, job_name) (decube_job_runs_pending{reason="blocked"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "runs of {{ $labels.job_name }} wait for a secret or its key"

      - alert: DecubeQueueSlow
        expr: >-
          max by (job, job_name, reason) (decube_job_oldest_pending_seconds{reason="capacity"}) > 900
          or max by (job, job_name, reason) (decube_job_oldest_pending_seconds{reason="limit"}) > 6 * 3600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "a run of {{ $labels.job_name }} was queued {{ $value | humanizeDuration }} ago"

      - alert: DecubeRunsNeedDecision
        expr: >-
          max by (job) (decube_job_runs_in_doubt) > 0
          or max by (job) (decube_job_runs_active{state="LOST"}) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "runs with an unknown result wait for a retry or a cancellation"

      - alert: DecubeExecutorsLost
        expr: sum by (job) (increase(decube_job_attempts_lost_total[15m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "running jobs have lost their executors"

      - alert: DecubeApprovalWaits
        expr: max by (job, job_name) (decube_workflow_approvals_pending) > 0
        for: 4h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job_name }} has awaited approval for four hours"

      - alert: DecubeScheduleMissed
        expr: >-
          max by (job, schedule) (decube_schedule_failing) == 1
          or max by (job, schedule) (increase(decube_schedule_missed_total[1h])) > 0
        labels: {severity: warning}
        annotations:
          summary: "schedule {{ $labels.schedule }} has missed a time"

      - alert: DecubeScheduleOverdue
        expr: time() - max by (job, schedule) (decube_schedule_next_timestamp_seconds) > 120
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: "no server has handled the due time of schedule {{ $labels.schedule }}"

      - alert: DecubeTriggerFails
        # A server has no series for a trigger before its first delivery, and so no increase.
        expr: >-
          sum by (job, trigger, result) (
          (decube_trigger_deliveries_total{result=~"failed|rejected"} unless decube_trigger_deliveries_total offset 1h)
          or increase(decube_trigger_deliveries_total{result=~"failed|rejected"}[1h])) > 0
        labels: {severity: warning}
        annotations:
          summary: "trigger {{ $labels.trigger }} has {{ $labels.result }} deliveries"

      - alert: DecubeNotificationsFail
        expr: >-
          max by (job) (min_over_time(decube_job_notifications_pending[30m])) > 0
          or sum by (job) (increase(decube_job_notifications_dropped_total[1h])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "notifications about runs do not reach their receivers"

  # For servers with an etcd member, and for the managers of an etcd cluster (`apiAddr`).
  - name: decube-cluster
    rules:
      - alert: DecubeClusterUnhealthy
        expr: decube_cluster_healthy == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} sees an etcd cluster that accepts no writes"

      - alert: DecubeClusterWithoutReserve
        expr: decube_cluster_tolerated_failures == 0 and decube_cluster_size > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "the next failure stops the etcd cluster of {{ $labels.instance }}"

      - alert: DecubeClusterMemberDown
        expr: decube_cluster_member_healthy == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "the etcd member of {{ $labels.instance }} does not respond"

      - alert: DecubeClusterMemberRestarts
        expr: increase(decube_cluster_etcd_restarts_total[15m]) > 3
        labels: {severity: warning}
        annotations:
          summary: "etcd keeps restarting on {{ $labels.instance }}"

      - alert: DecubeClusterMemberRemoved
        expr: time() - decube_cluster_last_removal_timestamp_seconds < 600
        labels: {severity: warning}
        annotations:
          summary: "a dead member of the etcd cluster of {{ $labels.instance }} was removed"

      - alert: DecubeClusterQuotaNearlyUsed
        expr: decube_cluster_member_db_size_bytes > 0.9 * decube_cluster_member_quota_bytes
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "the etcd member of {{ $labels.instance }} has used 90 % of its quota"

      - alert: DecubeClusterBackupsFail
        expr: decube_cluster_backup_failing == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot create or verify backups of its etcd cluster"

      - alert: DecubeClusterPaused
        expr: decube_cluster_paused == 1
        for: 1d
        labels: {severity: warning}
        annotations:
          summary: "the etcd cluster of {{ $labels.instance }} has not healed itself for a day"

      - alert: DecubeClusterCertificateExpires
        expr: decube_cluster_certificate_not_after_timestamp_seconds - time() < 14 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "etcd's {{ $labels.role }} certificate on {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"

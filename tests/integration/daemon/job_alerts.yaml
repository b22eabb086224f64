# For `promtool test rules`, by test_monitoring.py. An entry without `exp_alerts` expects silence.
rule_files: [alerts.yaml]
evaluation_interval: 1m
tests:
  - name: a first run that fails alerts until a run succeeds on any server
    interval: 1m
    input_series:
      - series: 'decube_job_last_failure_timestamp_seconds{instance="a", job_name="backup"}'
        values: _x5 300x60
      - series: 'decube_job_last_success_timestamp_seconds{instance="a", job_name="backup"}'
        values: _x5 0x60
      - series: 'decube_job_last_failure_timestamp_seconds{instance="b", job_name="backup"}'
        values: _x20 0x10 stale
      - series: 'decube_job_last_success_timestamp_seconds{instance="b", job_name="backup"}'
        values: _x20 1200x10 stale
    alert_rule_test:
      - {eval_time: 4m, alertname: DecubeJobFails}
      - eval_time: 10m
        alertname: DecubeJobFails
        exp_alerts:
          - exp_labels: {severity: warning, job_name: backup}
            exp_annotations: {summary: the last run of backup has failed}
      - {eval_time: 21m, alertname: DecubeJobFails}
      - {eval_time: 50m, alertname: DecubeJobFails}

  - name: a failure is forgotten after a day
    interval: 1m
    input_series:
      - series: 'decube_job_last_failure_timestamp_seconds{job_name="backup"}'
        values: -86000x15
      - series: 'decube_job_last_success_timestamp_seconds{job_name="backup"}'
        values: -90000x15
    alert_rule_test:
      - eval_time: 3m
        alertname: DecubeJobFails
        exp_alerts:
          - exp_labels: {severity: warning, job_name: backup}
            exp_annotations: {summary: the last run of backup has failed}
      - {eval_time: 10m, alertname: DecubeJobFails}

  - name: two servers report one queue
    interval: 1m
    input_series:
      - series: 'decube_job_runs_pending{instance="a", job_name="gpu", reason="no_executor"}'
        values: 2x10
      - series: 'decube_job_runs_pending{instance="b", job_name="gpu", reason="no_executor"}'
        values: 2x10
      - series: 'decube_job_runs_pending{instance="a", job_name="deploy", reason="blocked"}'
        values: 1x10
      - series: 'decube_job_runs_pending{instance="a", job_name="flaky", reason="backoff"}'
        values: 1x10
    alert_rule_test:
      - {eval_time: 4m, alertname: DecubeRunsWithoutExecutor}
      - eval_time: 6m
        alertname: DecubeRunsWithoutExecutor
        exp_alerts:
          - exp_labels: {severity: warning, job_name: gpu}
            exp_annotations: {summary: no connected executor can take the runs of gpu}
      - eval_time: 6m
        alertname: DecubeRunsBlocked
        exp_alerts:
          - exp_labels: {severity: warning, job_name: deploy}
            exp_annotations: {summary: runs of deploy wait for a secret or its key}

  - name: a run may wait longer for a limit than for capacity
    interval: 1m
    input_series:
      - series: 'decube_job_oldest_pending_seconds{job_name="build", reason="capacity"}'
        values: 0+60x30
      - series: 'decube_job_oldest_pending_seconds{job_name="deploy", reason="limit"}'
        values: 19800+60x40
    alert_rule_test:
      - {eval_time: 15m, alertname: DecubeQueueSlow}
      - eval_time: 25m
        alertname: DecubeQueueSlow
        exp_alerts:
          - exp_labels: {severity: warning, job_name: build, reason: capacity}
            exp_annotations: {summary: a run of build was queued 25m 0s ago}
      - eval_time: 40m
        alertname: DecubeQueueSlow
        exp_alerts:
          - exp_labels: {severity: warning, job_name: deploy, reason: limit}
            exp_annotations: {summary: a run of deploy was queued 6h 10m 0s ago}

  - name: runs in doubt, then a kept run whose executor was lost
    interval: 1m
    input_series:
      - series: 'decube_job_runs_in_doubt'
        values: 1x15 0x60
      - series: 'decube_job_runs_active{state="LOST"}'
        values: _x30 1x30
      - series: 'decube_job_runs_active{state="RUNNING"}'
        values: 1x60
      - series: 'decube_job_attempts_lost_total'
        values: 0x29 1x30
    alert_rule_test:
      - eval_time: 12m
        alertname: DecubeRunsNeedDecision
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations: {summary: runs with an unknown result wait for a retry or a cancellation}
      - {eval_time: 25m, alertname: DecubeRunsNeedDecision}
      - eval_time: 45m
        alertname: DecubeRunsNeedDecision
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations: {summary: runs with an unknown result wait for a retry or a cancellation}
      - {eval_time: 25m, alertname: DecubeExecutorsLost}
      - eval_time: 31m
        alertname: DecubeExecutorsLost
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations: {summary: running jobs have lost their executors}
      - {eval_time: 50m, alertname: DecubeExecutorsLost}

  - name: nobody approves
    interval: 1m
    input_series:
      - series: 'decube_workflow_approvals_pending{job_name="release"}'
        values: 1x250
    alert_rule_test:
      - {eval_time: 3h, alertname: DecubeApprovalWaits}
      - eval_time: 245m
        alertname: DecubeApprovalWaits
        exp_alerts:
          - exp_labels: {severity: warning, job_name: release}
            exp_annotations: {summary: release has awaited approval for four hours}

  - name: one schedule missed a time and recovered, another before the first scrape
    interval: 1m
    input_series:
      - series: 'decube_schedule_failing{schedule="hourly"}'
        values: 0x100
      - series: 'decube_schedule_missed_total{schedule="hourly"}'
        values: 3x9 4x90
      - series: 'decube_schedule_failing{schedule="nightly"}'
        values: _x80 1x20
      - series: 'decube_schedule_missed_total{schedule="nightly"}'
        values: _x80 1x20
    alert_rule_test:
      - {eval_time: 5m, alertname: DecubeScheduleMissed}
      - eval_time: 11m
        alertname: DecubeScheduleMissed
        exp_alerts:
          - exp_labels: {severity: warning, schedule: hourly}
            exp_annotations: {summary: schedule hourly has missed a time}
      - eval_time: 90m
        alertname: DecubeScheduleMissed
        exp_alerts:
          - exp_labels: {severity: warning, schedule: nightly}
            exp_annotations: {summary: schedule nightly has missed a time}

  - name: a schedule is overdue only if no server has seen its run
    interval: 1m
    input_series:
      - series: 'decube_schedule_next_timestamp_seconds{instance="a", schedule="stuck"}'
        values: 300x20
      - series: 'decube_schedule_next_timestamp_seconds{instance="a", schedule="fine"}'
        values: 300x20
      - series: 'decube_schedule_next_timestamp_seconds{instance="b", schedule="fine"}'
        values: 300x4 3900x15
    alert_rule_test:
      - {eval_time: 7m, alertname: DecubeScheduleOverdue}
      - eval_time: 12m
        alertname: DecubeScheduleOverdue
        exp_alerts:
          - exp_labels: {severity: critical, schedule: stuck}
            exp_annotations: {summary: no server has handled the due time of schedule stuck}

  - name: the first delivery of a trigger is rejected, and a later one fails
    interval: 1m
    input_series:
      - series: 'decube_trigger_deliveries_total{trigger="ci", result="rejected"}'
        values: _x5 1x200
      - series: 'decube_trigger_deliveries_total{trigger="ci", result="failed"}'
        values: _x5 0x94 1x100
      - series: 'decube_trigger_deliveries_total{trigger="ci", result="started"}'
        values: _x5 0+1x200
    alert_rule_test:
      - eval_time: 6m
        alertname: DecubeTriggerFails
        exp_alerts:
          - exp_labels: {severity: warning, trigger: ci, result: rejected}
            exp_annotations: {summary: trigger ci has rejected deliveries}
      - {eval_time: 80m, alertname: DecubeTriggerFails}
      - eval_time: 110m
        alertname: DecubeTriggerFails
        exp_alerts:
          - exp_labels: {severity: warning, trigger: ci, result: failed}
            exp_annotations: {summary: trigger ci has failed deliveries}

  - name: notifications wait, and later one is given up
    interval: 1m
    input_series:
      - series: 'decube_job_notifications_pending'
        values: 0 1x45 0x100
      - series: 'decube_job_notifications_dropped_total'
        values: 0x59 1x80
    alert_rule_test:
      - {eval_time: 20m, alertname: DecubeNotificationsFail}
      - eval_time: 40m
        alertname: DecubeNotificationsFail
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations: {summary: notifications about runs do not reach their receivers}
      - {eval_time: 55m, alertname: DecubeNotificationsFail}
      - eval_time: 70m
        alertname: DecubeNotificationsFail
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations: {summary: notifications about runs do not reach their receivers}

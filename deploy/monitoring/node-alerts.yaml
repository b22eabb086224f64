# Alerts about nodes and workloads, from the kubelet API that prometheus-in-cluster.yaml scrapes.
# `decube manual monitoring#alerts-and-a-dashboard` says what to do about each.
groups:
  - name: decube-nodes
    rules:
      - alert: DecubeNodeDown
        expr: max by (instance) (up{job="kubelet"}) == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "the agent of node {{ $labels.instance }} does not respond"

      - alert: DecubeNodeCpuBusy
        expr: >-
          sum by (instance) (rate(container_cpu_usage_seconds_total{id="/"}[5m]))
          / max by (instance) (machine_cpu_cores) > 0.9
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "node {{ $labels.instance }} uses {{ $value | humanizePercentage }} of its CPUs"

      - alert: DecubeNodeMemoryNearlyUsed
        expr: >-
          max by (instance) (container_memory_working_set_bytes{id="/"})
          / max by (instance) (machine_memory_bytes) > 0.9
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "node {{ $labels.instance }} uses {{ $value | humanizePercentage }} of its memory"

      - alert: DecubeNodeDiskNearlyFull
        expr: container_fs_usage_bytes{id="/"} / container_fs_limit_bytes{id="/"} > 0.85
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "node {{ $labels.instance }} uses {{ $value | humanizePercentage }} of its disk"

  - name: decube-workloads
    rules:
      # A pod's name without the suffixes that controllers add, so that a series outlives rollouts.
      - record: workload_pod:container_start_time_seconds:info
        expr: >-
          label_replace(
            group by (namespace, pod) (container_start_time_seconds{pod!=""}),
            "workload", "$1", "pod",
            "(.+?)(?:(?:-[bcdfghjklmnpqrstvwxz2-9]{6,10}|-[0-9]{8})?-[bcdfghjklmnpqrstvwxz2-9]{5}|-[0-9]+)?"
          )

      - alert: DecubeContainerRestarts
        expr: >-
          count by (namespace, pod, container)
          (count_over_time(container_start_time_seconds{container!=""}[30m])) > 3
        labels: {severity: warning}
        annotations:
          summary: "container {{ $labels.container }} of {{ $labels.namespace }}/{{ $labels.pod }} keeps restarting"

      - alert: DecubeContainerMemoryNearlyUsed
        expr: >-
          container_memory_working_set_bytes{container!=""}
          / (container_spec_memory_limit_bytes{container!=""} > 0) > 0.9
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "container {{ $labels.container }} of {{ $labels.namespace }}/{{ $labels.pod }} is near its memory limit"

      - alert: DecubeContainerThrottled
        expr: >-
          rate(container_cpu_cfs_throttled_periods_total{container!=""}[5m])
          / rate(container_cpu_cfs_periods_total{container!=""}[5m]) > 0.5
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "the CPU limit slows container {{ $labels.container }} of {{ $labels.namespace }}/{{ $labels.pod }} down"

      - alert: DecubeProbeFails
        expr: >-
          sum by (namespace, pod, container, probe_type) (rate(prober_probe_total{result="failed"}[5m]))
          / sum by (namespace, pod, container, probe_type) (rate(prober_probe_total[5m])) > 0.5
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "the {{ $labels.probe_type }} probe of {{ $labels.namespace }}/{{ $labels.pod }} fails"

      - alert: DecubeVolumeNearlyFull
        expr: kubelet_volume_stats_available_bytes / kubelet_volume_stats_capacity_bytes < 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "the volume of {{ $labels.namespace }}/{{ $labels.persistentvolumeclaim }} has {{ $value | humanizePercentage }} left"

# For `promtool test rules`, by test_monitoring.py. An entry without `exp_alerts` expects silence.
rule_files: [alerts.yaml]
evaluation_interval: 1m
tests:
  - name: errors of clients, of proxied pods and of other API servers do not count
    interval: 1m
    input_series:
      - {series: 'apiserver_request_total{job="decube", instance="a", code="500"}', values: 0+60x15}
      - {series: 'apiserver_request_total{job="decube", instance="b", code="409"}', values: 0+60x15}
      - {series: 'apiserver_request_total{job="decube", instance="b", code="503", subresource="proxy"}', values: 0+60x15}
      - {series: 'apiserver_request_total{job="other", instance="c", code="500"}', values: 0+60x15}
    alert_rule_test:
      - eval_time: 12m
        alertname: DecubeKubernetesApiErrors
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations: {summary: the Kubernetes API of a fails 1 requests a second}

  - name: slow writes alert, and slow lists do not
    interval: 1m
    input_series:
      - {series: 'apiserver_request_duration_seconds_bucket{job="decube", instance="a", verb="PUT", le="2"}', values: 0+90x15}
      - {series: 'apiserver_request_duration_seconds_bucket{job="decube", instance="a", verb="PUT", le="+Inf"}', values: 0+100x15}
      - {series: 'apiserver_request_duration_seconds_bucket{job="decube", instance="b", verb="LIST", le="2"}', values: 0+90x15}
      - {series: 'apiserver_request_duration_seconds_bucket{job="decube", instance="b", verb="LIST", le="+Inf"}', values: 0+100x15}
    alert_rule_test:
      - eval_time: 15m
        alertname: DecubeKubernetesApiSlow
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations: {summary: 1 % of the Kubernetes requests to a take longer than a second}

  - name: a controller alerts while it fails or keeps restarting, but not for one restart
    interval: 1m
    input_series:
      - {series: 'decube_controller_failing_keys{instance="a", controller="stuck"}', values: 1x15 0x10}
      - {series: 'decube_controller_restarts_total{instance="a", controller="crashing"}', values: 0+1x15 15x10}
      - {series: 'decube_controller_restarts_total{instance="a", controller="once"}', values: 0 1x25}
    alert_rule_test:
      - eval_time: 12m
        alertname: DecubeControllerFails
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, controller: crashing}
            exp_annotations: {summary: crashing keeps failing on a}
          - exp_labels: {severity: warning, instance: a, controller: stuck}
            exp_annotations: {summary: stuck keeps failing on a}
      - {eval_time: 22m, alertname: DecubeControllerFails}

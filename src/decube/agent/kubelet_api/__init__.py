"""The kubelet's HTTP API, for `nodes/proxy` and on port 10250: metrics, stats, pods and logs."""

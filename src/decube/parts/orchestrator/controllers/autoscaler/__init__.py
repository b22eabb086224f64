"""HorizontalPodAutoscalers: how many pods a workload needs for its load."""

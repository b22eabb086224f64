"""The filter and score plugins, named after those of kube-scheduler."""

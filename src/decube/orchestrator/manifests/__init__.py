"""Applies the files of `orchestrator.manifests_dir` to the cluster."""

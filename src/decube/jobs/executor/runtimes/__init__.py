"""The runtimes in which an executor runs jobs: process, containerd, Kubernetes and simulated."""

"""The bridge between pods and the CRI, like the kubelet's `kuberuntime`: plans, configs, status."""

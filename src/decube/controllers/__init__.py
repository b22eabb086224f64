"""The controllers, like kube-controller-manager. `manager.py` lists them, `runtime/` runs them."""

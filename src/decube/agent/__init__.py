"""The node agent, DeCube's kubelet: runs the pods bound to its node. It starts in `process.py`."""

"""The node agent, DeCube's kubelet. It runs the pods bound to its node; `process.py` wires it."""

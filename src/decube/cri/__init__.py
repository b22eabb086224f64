"""A client of container runtimes such as containerd, over the Container Runtime Interface (CRI).

It runs sandboxes and containers, manages images and reads container logs. Both the job executor and
the node agent use it.
"""

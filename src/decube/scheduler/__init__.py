"""Assigns pods to nodes by the rules of kube-scheduler.

    watch caches -> event_handlers -> queue -> algorithm -> binding -> registry
                          |                       |
                          v                       v
                        cache   <-   plugins <- framework, preemption

`scheduler.py` runs this loop. Other components import only `start.py`, which loads the rest.
"""

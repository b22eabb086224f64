"""Where a component joins the node agent.

`components.py` creates what several tasks share, and `tasks.py` lists what runs. A component that
nothing else uses needs only an entry in `tasks.py`.
"""

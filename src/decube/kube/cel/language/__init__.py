"""The compiler of CEL: parser, type checker, cost estimator and planner. Start at `program.py`."""

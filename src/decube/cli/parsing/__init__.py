"""What DeCube adds to cyclopts: rules for values, lazy groups of commands, and completion.

`paths` and `child_process` do not import cyclopts, because servers, agents and executors use them.
"""

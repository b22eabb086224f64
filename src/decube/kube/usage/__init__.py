"""The usage of nodes and pods, and the last logs of deleted pods, as agents report them."""

"""The CPU and memory usage of nodes and pods, as their agents report it. Kept only in memory."""

"""How a machine without data gets into a cluster: by bootstrapping, joining or restoring one."""

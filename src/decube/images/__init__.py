"""Images that the cluster stores itself, so that an application needs no registry.

Clients use `builders`, `archive` and `push`, which need no Rust core. `references` and `types` are
shared with servers and agents, and `server` stores, copies and collects the images.
"""

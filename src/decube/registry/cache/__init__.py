"""In-memory views of the store: watch caches, listers, the served kinds and the owner graph."""

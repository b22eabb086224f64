"""General-purpose building blocks that know nothing about DeCube's domain."""

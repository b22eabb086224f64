"""Keeps singletons and the pods of replicated volumes behind fences that the kernel closes."""

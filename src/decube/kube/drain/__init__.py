"""What a drain does with the pods of a node. The package `drains` runs it."""

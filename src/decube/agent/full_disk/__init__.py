"""What a node does when a local volume fills its disk."""

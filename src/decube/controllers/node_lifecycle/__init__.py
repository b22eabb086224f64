"""The controllers for node health, node taints and taint-based eviction."""

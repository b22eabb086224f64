"""Plans: what a change would do to a cluster. The engine is `decube.plans.sandbox`."""

"""The typed model of Kubernetes that all components share: kinds, objects and facts about them."""

"""The CEL expressions of admission policies and of webhooks' `matchConditions`. Import lazily."""

"""The gRPC service for bulk actions, which apply one action to every job or execution that matches a filter."""

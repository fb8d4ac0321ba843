"""The mapping between the messages of the gRPC API and the JSON of the REST API."""

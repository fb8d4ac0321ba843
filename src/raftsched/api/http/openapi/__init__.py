"""The OpenAPI 3.1 document, generated from the REST table and from the .proto files with their comments."""

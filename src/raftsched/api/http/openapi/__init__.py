"""The OpenAPI 3.1 document, generated from the route table and from the .proto files with their comments."""

"""The conformance suite for the SDKs of all languages. Each SDK runs the same small program; see `programs/`."""

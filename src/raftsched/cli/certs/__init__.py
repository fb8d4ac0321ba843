"""`raftsched certs`: a small CA for a cluster's TLS certificates, and a generator of cluster secrets."""

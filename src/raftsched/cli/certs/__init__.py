"""`raftsched certs`: makes and renews an authority, its certificates, and cluster secrets."""

# Scrapes the three nodes of `raftsched dev`: prometheus --config.file=cluster/monitoring/prometheus.yml
global:
  scrape_interval: 15s
  evaluation_interval: 15s
rule_files: [alerts.yml]
scrape_configs:
  - job_name: raftsched
    # A target's label `namespace`, as from Kubernetes' service discovery, must not hide the namespace of the jobs.
    honor_labels: true
    static_configs:
      # List the HTTP port of every node. Do not scrape through a load balancer.
      - targets: ["127.0.0.1:8101", "127.0.0.1:8102", "127.0.0.1:8103"]
    # Nodes on other machines need TLS and the read token:
    # scheme: https
    # tls_config: {ca_file: /etc/prometheus/raftsched-ca.pem}
    # authorization: {credentials_file: /etc/prometheus/raftsched-read.token}

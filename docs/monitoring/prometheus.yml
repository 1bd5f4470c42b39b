# Scrapes the cluster of make up: prometheus --config.file=prometheus.yml
# For a real cluster, set metrics_address in each node's helenus.yaml, and list a few nodes instead, as in
# http://10.0.0.1:9180/discovery. Each of them names all members.
global:
  scrape_interval: 15s
rule_files: [alerts.yml]
scrape_configs:
  - job_name: helenus
    http_sd_configs:
      - url: http://127.0.0.1:7199/discovery
      - url: http://127.0.0.2:7199/discovery
      - url: http://127.0.0.3:7199/discovery

# Scrapes a Longspan backbone. See docs/operator/monitoring.md for how to expose the nodes' metrics.

global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files: [longspan.rules.yml]

scrape_configs:
  - job_name: longspan # the alert rules refer to this name
    # Some metrics have a label `role` of their own.
    honor_labels: true
    # Discovers relays and edges from a controller. List every controller; one reachable controller is enough.
    http_sd_configs:
      - url: http://127.0.0.1:7480/api/v1/prometheus/targets
        refresh_interval: 15s
        authorization:
          type: Bearer # Prometheus 2.42 does not default to it here
          credentials_file: longspan-token # from: longspan api-token create prometheus --role monitor
    # The admin.listen address of each controller.
    static_configs:
      - targets: ["127.0.0.1:9090"]
        labels: { role: controller }

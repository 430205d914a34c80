# Scrapes a Longspan backbone. See docs/operator/monitoring.md.

global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files: [longspan.rules.yml]

scrape_configs:
  - job_name: longspan
    # Some metrics have a label `role` of their own.
    honor_labels: true
    # Discovers relays and edges from a controller. List every controller; one reachable controller is enough.
    http_sd_configs:
      - url: http://127.0.0.1:7480/api/v1/prometheus/targets
        refresh_interval: 15s
        authorization: &token
          type: Bearer # Prometheus 2.42 does not default to it here
          credentials_file: longspan-token # from: longspan api-token create prometheus --role monitor
    # The admin.listen address of each controller.
    static_configs:
      - targets: ["127.0.0.1:9090"]
        labels: { role: controller }

  # Nodes whose admin.listen is on loopback, as it is by default. A controller passes their metrics on.
  - job_name: longspan-through-controller
    honor_labels: true
    authorization: *token
    http_sd_configs:
      - url: http://127.0.0.1:7480/api/v1/prometheus/targets?unreachable=true
        refresh_interval: 15s
        authorization: *token
    relabel_configs:
      - { target_label: __address__, replacement: "127.0.0.1:7480" }
      - { target_label: __metrics_path__, source_labels: [node], replacement: /api/v1/nodes/$1/metrics }
      - { target_label: instance, source_labels: [node] }
      - { target_label: job, replacement: longspan }

# Collects the metrics of a Longspan backbone. docs/operating.md, "Monitoring", says how nodes let it.

global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files: [longspan.rules.yml]

scrape_configs:
  - job_name: longspan # the rules name it
    # Some metrics have a label `role` of their own.
    honor_labels: true
    # Relays and edges, as a controller knows them. Name each controller: any one of them is enough.
    http_sd_configs:
      - url: http://127.0.0.1:7480/api/v1/prometheus/targets
        refresh_interval: 15s
        authorization:
          type: Bearer # Prometheus 2.42 leaves it out here unless it is told
          credentials_file: admin-token # the controller's admin.token_file
    # Controllers: their admin.listen.
    static_configs:
      - targets: ["127.0.0.1:9090"]
        labels: { role: controller }

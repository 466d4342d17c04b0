global:
  scrape_interval: 2s

scrape_configs:
  - job_name: node
    static_configs:
      - targets: ["host.docker.internal:9100"]

  - job_name: probe
    metrics_path: /probe
    params:
      module: [http_2xx]
      target: ["http://prometheus:9090/-/healthy"]
    static_configs:
      - targets: ["blackbox-exporter:9115"]

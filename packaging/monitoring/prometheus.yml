# Prometheus configuration for a cluster of `tepui server`; see docs/operations/monitoring.md. Put it into one directory with
# alerts.yml, the cluster's CA certificate (tepui-ca.pem) and a token with the role `view` at `/` (tepui.token).
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yml

scrape_configs:
  - job_name: tepui
    scheme: https
    authorization: &authorization
      # Service discovery in Prometheus 2.42 has no default for the type.
      type: Bearer
      credentials_file: tepui.token
    tls_config: &tls
      ca_file: tepui-ca.pem
    # Each server lists all servers and agents. Add an entry for each one, so that discovery survives the loss of any.
    http_sd_configs:
      - url: https://10.0.0.1:8000/cluster/targets
        refresh_interval: 15s
        authorization: *authorization
        tls_config: *tls

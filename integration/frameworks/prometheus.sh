#!/usr/bin/env bash
# Prometheus discovers and scrapes Marathon's tasks with marathon_sd_configs, and follows a scale-down.
# shellcheck source=integration/frameworks/common.sh
. "$(dirname "$0")/common.sh"

isolate

start_master 5050
start_agent 1 --resources='cpus:2;mem:1024'
start_marathon

# send METHOD PATH: sends standard input to Marathon.
send() {
    curl -sS --fail-with-body -X "$1" "127.0.0.1:8080$2" -H 'Content-Type: application/json' -d @- >response ||
        die "$1 $2 failed: $(cat response)"
}
serve='echo answer 42 >metrics; exec busybox httpd -f -p'
send POST /v2/apps <<END
{"id": "/host", "cpus": 0.1, "mem": 32, "instances": 2, "cmd": "$serve \$PORT0", "labels": {"team": "a"},
 "portDefinitions": [{"port": 0, "labels": {"scrape": "yes"}}]}
END
send POST /v2/apps <<END
{"id": "/mapped", "cpus": 0.1, "mem": 32, "cmd": "$serve 80", "networks": [{"mode": "container/bridge"}],
 "container": {"type": "MESOS", "portMappings": [{"containerPort": 80, "hostPort": 0, "labels": {"scrape": "yes"}}]}}
END

cat >prometheus.yml <<END
global: {scrape_interval: 1s}
scrape_configs:
- job_name: apps
  marathon_sd_configs: [{servers: ["http://127.0.0.1:8080"], refresh_interval: 1s}]
  relabel_configs:
  - source_labels: [__meta_marathon_port_definition_label_scrape, __meta_marathon_port_mapping_label_scrape]
    regex: ".*yes.*"
    action: keep
  - {source_labels: [__meta_marathon_app], target_label: app}
  - {source_labels: [__meta_marathon_app_label_team], target_label: team}
END
prometheus --config.file=prometheus.yml --storage.tsdb.path="$WORK/data" --web.listen-address=127.0.0.1:9090 \
    2>prometheus.log &
targets() {
    query 9090/api/v1/targets \
        '[.data.activeTargets[] | select(.health == "up") | .labels.app + ":" + .labels.team] | sort | join(" ")'
}
within 60 prints '/host:a /host:a /mapped:' targets || die "unexpected targets: $(targets)"
send PUT '/v2/apps/host?force=true' <<<'{"instances": 1}'
within 40 prints '/host:a /mapped:' targets || die "unexpected targets after the scale-down: $(targets)"

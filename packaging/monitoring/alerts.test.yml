# Tests of alerts.yml: promtool test rules alerts.test.yml. Each cluster is healthy for ten minutes and then fails.
rule_files: [alerts.yml]
evaluation_interval: 1m
tests:
  - name: a dead process
    interval: 1m
    input_series:
      - {series: 'up{job="tepui", component="dns", instance="m1:8000"}', values: 1x10 0x10}
      - {series: 'up{job="other", instance="x"}', values: 0x20}
    alert_rule_test:
      - {alertname: TepuiProcessDown, eval_time: 12m}
      - alertname: TepuiProcessDown
        eval_time: 13m
        exp_alerts:
          - exp_labels: {severity: critical, job: tepui, component: dns, instance: "m1:8000"}
            exp_annotations: {summary: "dns at m1:8000 doesn't answer; see `tepui status`."}

  - name: no leaders, with a standby Marathon and a dead Chronos
    interval: 1m
    input_series:
      - {series: mesos_master_elected, values: 1x10 0x10}
      - {series: marathon_uptime_gauge_seconds, values: 0+60x20}
      - {series: marathon_master_connected_gauge, values: 1x10 stale}
      - {series: 'up{job="tepui", component="chronos"}', values: 1x10 0x10}
      - {series: chronos_master_connected, values: 1x10 stale}
    alert_rule_test:
      - {alertname: TepuiNoLeader, eval_time: 10m}
      - {alertname: MarathonNoLeader, eval_time: 10m}
      - {alertname: ChronosNoLeader, eval_time: 10m}
      - alertname: TepuiNoLeader
        eval_time: 13m
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations: {summary: No master leads; no task can start.}
      - alertname: MarathonNoLeader
        eval_time: 13m
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations: {summary: No Marathon leads; failed instances are not replaced.}
      - alertname: ChronosNoLeader
        eval_time: 13m
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations: {summary: No Chronos leads; no job starts.}

  - name: a cluster without schedulers or a cluster service
    interval: 1m
    input_series:
      - {series: mesos_master_elected, values: 1x20}
    promql_expr_test:
      - {expr: ALERTS, eval_time: 20m}

  - name: a degraded ensemble is one alert
    interval: 1m
    input_series:
      - {series: 'mesos_ensemble_servers{instance="m1"}', values: 3x20}
      - {series: 'mesos_ensemble_servers{instance="m2"}', values: 3x20}
      - {series: 'mesos_ensemble_servers_serving{instance="m1"}', values: 3x10 2x10}
      - {series: 'mesos_ensemble_servers_serving{instance="m2"}', values: 3x10 2x10}
    alert_rule_test:
      - {alertname: TepuiEnsembleDegraded, eval_time: 15m}
      - alertname: TepuiEnsembleDegraded
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations: {summary: "1 ZooKeeper servers are not serving; see `tepui status`."}

  - name: crash loop
    interval: 1m
    input_series:
      - {series: marathon_apps_crash_looping_gauge, values: 1x5 0x4 1x15}
    alert_rule_test:
      - {alertname: MarathonAppsCrashLooping, eval_time: 15m}
      - alertname: MarathonAppsCrashLooping
        eval_time: 23m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations: {summary: "1 apps are in a crash loop; see `tepui app list`."}

  - name: endpoints without instances
    interval: 1m
    input_series:
      - {series: marathon_apps_unavailable_gauge, values: 1 0x9 2x10}
    alert_rule_test:
      - {alertname: MarathonAppsWithoutInstances, eval_time: 10m}
      - alertname: MarathonAppsWithoutInstances
        eval_time: 13m
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations: {summary: "2 apps have no healthy instance behind their endpoints; see `tepui app list`."}

  - name: gateway errors, beside an idle gateway
    interval: 1m
    input_series:
      - {series: 'mesos_gateway_apps_requests{instance="m1"}', values: 0+100x30}
      - {series: 'mesos_gateway_visitors_unavailable{instance="m1"}', values: 0x30}
      - {series: 'mesos_gateway_visitors_server_errors{instance="m1"}', values: 0+1x10 35+25x19}
      - {series: 'mesos_gateway_apps_requests{instance="m2"}', values: 0x30}
      - {series: 'mesos_gateway_visitors_unavailable{instance="m2"}', values: 0x30}
      - {series: 'mesos_gateway_visitors_server_errors{instance="m2"}', values: 0x30}
    alert_rule_test:
      - {alertname: TepuiGatewayErrors, eval_time: 10m}
      - alertname: TepuiGatewayErrors
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, instance: m1}
            exp_annotations:
              summary: 25% of the ingress requests at m1 get a 5xx status.
              description: "The dashboard's ingress panels name the apps, and `tepui app explain` gives the causes."

  - name: unreadable secrets
    interval: 1m
    input_series:
      - {series: 'mesos_tepui_secrets_unreadable{instance="m2"}', values: 0x10 4x10}
    alert_rule_test:
      - {alertname: TepuiSecretsUnreadable, eval_time: 10m}
      - alertname: TepuiSecretsUnreadable
        eval_time: 13m
        exp_alerts:
          - exp_labels: {severity: critical, instance: m2}
            exp_annotations: {summary: "m2 lacks the key of 4 secrets; tasks that use them can't start."}

  - name: a problem that all servers list is one alert
    interval: 1m
    input_series:
      - {series: 'mesos_tepui_problems{instance="m1", kind="backup_overdue", severity="critical"}', values: 1x20}
      - {series: 'mesos_tepui_problems{instance="m2", kind="backup_overdue", severity="critical"}', values: 1x20}
      - {series: 'mesos_tepui_problems{instance="m1", kind="job_failed", severity="warning"}', values: 3x20}
      - {series: 'mesos_tepui_problems{instance="m1", kind="app_down", severity="warning"}', values: 2x20}
      - {series: 'mesos_tepui_problems{instance="m1", severity="warning"}', values: 0x20}
      - {series: chronos_jobs_failing, values: 3x20}
    alert_rule_test:
      - {alertname: TepuiCriticalProblem, eval_time: 1m}
      - {alertname: ChronosJobsFail, eval_time: 10m}
      - alertname: TepuiCriticalProblem
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: critical, kind: backup_overdue}
            exp_annotations: {summary: "1 problems of the kind backup_overdue; `tepui status` has causes and remedies."}
      - alertname: TepuiAppsDown
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: critical, kind: app_down}
            exp_annotations: {summary: "2 apps are down; `tepui status` has causes and remedies."}
      - alertname: TepuiWarning
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: warning, kind: job_failed}
            exp_annotations: {summary: "3 problems of the kind job_failed; `tepui status` has causes and remedies."}

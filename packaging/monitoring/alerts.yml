# Alarm rules for Prometheus. docs/operations/monitoring.md says how to use them.
groups:
  - name: tepui
    rules:
      # The list of `tepui status`, which every server exports.
      - alert: TepuiCriticalProblem
        expr: max by (kind) (mesos_tepui_problems{severity="critical"}) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} problems of the kind {{ $labels.kind }}; `tepui status` has causes and remedies."
      - alert: TepuiAppsDown
        expr: max by (kind) (mesos_tepui_problems{kind="app_down"}) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} apps are down; `tepui status` has causes and remedies."
      - alert: TepuiWarning
        expr: max by (kind) (mesos_tepui_problems{severity="warning", kind!="app_down"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} problems of the kind {{ $labels.kind }}; `tepui status` has causes and remedies."
      # Trends, and failures that may keep the list from being scraped.
      - alert: TepuiNoLeader
        expr: (sum(mesos_master_elected) or vector(0)) < 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: No master leads; no task can start.
      - alert: TepuiNoConnectionToMaster
        expr: mesos_tepui_master_connected == 0 or marathon_master_connected_gauge == 0 or chronos_master_connected == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has no connection to a master."
      - alert: TepuiNoConnectionToZooKeeper
        expr: mesos_tepui_zookeeper_connected == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has no connection to ZooKeeper."
      - alert: TepuiDiskAlmostFull
        expr: mesos_tepui_disk_free_bytes < 0.1 * mesos_tepui_disk_total_bytes
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The disk of --work_dir on {{ $labels.instance }} has {{ $value | humanize1024 }}B left."
      - alert: TepuiCertificateEnds
        expr: mesos_tepui_tls_certificate_end_secs - time() < 7 * 86400
        labels: {severity: warning}
        annotations:
          summary: "The certificate of {{ $labels.instance }} ends in {{ $value | humanizeDuration }}."
      - alert: TepuiRegistrySlow
        expr: mesos_registrar_state_store_seconds > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A write to the registry takes {{ $value | humanizeDuration }}; check the disk or ZooKeeper."
      - alert: TepuiContainersFailToStart
        expr: increase(mesos_slave_container_launch_errors[10m]) > 3
        labels: {severity: warning}
        annotations:
          summary: "Containers can't start on {{ $labels.instance }}; its log says why."
      - alert: TepuiContainerMemoryAlmostFull
        expr: mesos_container_memory_anon_bytes > 0.95 * mesos_container_memory_limit_bytes
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.executor_id }} on {{ $labels.instance }} is about to run out of memory."
      - alert: TepuiProcessDown
        expr: up{job="tepui"} == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.component }} at {{ $labels.instance }} doesn't answer; see `tepui status`."
      - alert: TepuiGatewayErrors
        expr: >-
          rate(mesos_gateway_visitors_server_errors[5m])
          / (rate(mesos_gateway_apps_requests[5m]) + rate(mesos_gateway_visitors_unavailable[5m])) > 0.05
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the ingress requests at {{ $labels.instance }} get a 5xx status."
          description: "The dashboard's ingress panels name the apps, and `tepui app explain` gives the causes."
  # Clusters without `tepui server` don't export the list.
  - name: tepui-separate-daemons
    rules:
      - alert: TepuiAgentsUnreachable
        expr: (mesos_master_slaves_unreachable > 0) unless on () mesos_tepui_problems
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} agents don't answer the master."
      - alert: TepuiAgentHasProblem
        expr: (mesos_tepui_agent_has_problem > 0) unless on () mesos_tepui_problems
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} can't take tasks; `tepui agents list` says why."
      - alert: MarathonInstancesWait
        expr: (marathon_instances_launch_waiting_gauge > 0) unless on () mesos_tepui_problems
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} instances of apps can't start; `tepui app explain` says why."
      - alert: MarathonInstancesUnhealthy
        expr: (marathon_instances_unhealthy_gauge > 0) unless on () mesos_tepui_problems
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} instances of apps fail their health checks."
      - alert: ChronosJobsFail
        expr: (chronos_jobs_failing > 0 or chronos_jobs_last_run_missed > 0) unless on () mesos_tepui_problems
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} jobs failed or missed their last run."
      # A scheduler that is not a target is not expected to run. Only a leader exports the second metric.
      - alert: MarathonNoLeader
        expr: (count(marathon_uptime_gauge_seconds or up{job="tepui", component="marathon"}) unless count(marathon_master_connected_gauge)) unless on () mesos_tepui_problems
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: No Marathon leads; failed instances are not replaced.
      - alert: ChronosNoLeader
        expr: (count(chronos_leading or up{job="tepui", component="chronos"}) unless count(chronos_master_connected)) unless on () mesos_tepui_problems
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: No Chronos leads; no job starts.
      - alert: TepuiEnsembleDegraded
        expr: (max(mesos_ensemble_servers - mesos_ensemble_servers_serving) > 0) unless on () mesos_tepui_problems
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} ZooKeeper servers are not serving; see `tepui status`."
      - alert: MarathonAppsWithoutInstances
        expr: (marathon_apps_unavailable_gauge > 0) unless on () mesos_tepui_problems
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} apps have no healthy instance behind their endpoints; see `tepui app list`."
      - alert: MarathonAppsCrashLooping
        expr: (marathon_apps_crash_looping_gauge > 0) unless on () mesos_tepui_problems
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} apps are in a crash loop; see `tepui app list`."
      - alert: TepuiSecretsUnreadable
        expr: (mesos_tepui_secrets_unreadable > 0) unless on () mesos_tepui_problems
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} lacks the key of {{ $value }} secrets; tasks that use them can't start."

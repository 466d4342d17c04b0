id: /shop/archive
cmd: exec ledger archive
cpus: 0.02
mem: 64
backoffFactor: 1
networks: [{mode: container}]
container:
  docker: {image: IMAGE}
  portMappings:
    - {containerPort: 80, labels: {VIP_0: "11.0.9.3:80"}}
  volumes:
    - {containerPath: data, mode: RW, persistent: {size: 10}}
    - {containerPath: /data, mode: RW, hostPath: data}
healthChecks:
  - {protocol: MESOS_HTTP, path: /, delaySeconds: 0, intervalSeconds: 1, maxConsecutiveFailures: 600}
labels:
  HAPROXY_GROUP: external
  HAPROXY_0_VHOST: archive.example
  TEPUI_DRAIN_DELAY: "1"
  TEPUI_READY_DELAY: "0"

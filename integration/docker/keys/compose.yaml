# Each service prints what it observes; PROBES adds lines of the form NAME=SCRIPT.
x-probe: &probe
  image: $REGISTRY/busybox
  entrypoint: [sh, /probe.sh]
  configs: [{source: probe, target: /probe.sh}]
  stop_grace_period: 1s

services:
  plain:
    <<: *probe
    environment:
      PROBES: |
        first process=test $$$$ = 1 && echo command || echo init
        resolver=grep nameserver /etc/resolv.conf
        shm=stat -f -c %b /dev/shm
        own name=ip -o address | grep -c " $$(hostname -i)/"
        capabilities=grep -E '^Cap(Eff|Bnd)' /proc/self/status
        restrictions=grep -E '^(NoNewPrivs|Seccomp):' /proc/self/status
        memory=limit memory.max memory/memory.limit_in_bytes
  process:
    <<: *probe
    command: one 'two words' "" $$HOME
    user: "33:44"
    group_add: ["55", web]
    working_dir: /made/up
    tty: true
    init: false
    labels: {example.tier: test}
    env_file: [app.env]
    tmpfs: ["/owned:uid=33,gid=44,mode=700"]
    environment:
      APP_BOTH: environment
      APP_EMPTY: ""
      APP_NUMBER: 1.50
      APP_SHELL:
      APP_UNSET:
      APP_DEFAULT: ${APP_UNSET:-fallback}
      PROBES: |
        first process=test $$$$ = 1 && echo command || echo init
        low port=httpd -p 80 && echo bound
        tmpfs=stat -c '%u %g %a' /owned
  declared:
    image: $REGISTRY/declaring
    configs: [{source: probe, target: /probe.sh}]
    pull_policy: always
    read_only: true
    init: true
    environment:
      PROBES: |
        first process=test $$$$ = 1 && echo command || echo init
        volume=cat /state/seed; stat -c '%u %a' /state /state/seed
  overriding:
    <<: *probe
    image: $REGISTRY/declaring
    user: "0"
    healthcheck: {disable: true}
    tmpfs: [/state]
    tty: true
    environment:
      APP_IMAGE: replaced
      PROBES: |
        volume=ls /state
        output=for path in /proc/1/fd/1 /dev/console; do echo "$$path: logged" >$$path && echo written; done
  locked_out:
    <<: *probe
    image: $REGISTRY/declaring
    healthcheck: {disable: true}
    tmpfs: ["/state:ro"]
    working_dir: /closed
    cap_drop: [ALL]
  limited:
    <<: *probe
    read_only: true
    tmpfs: ["/scratch:size=2m,mode=0750,uid=1000,gid=7"]
    shm_size: 8m
    ulimits: {nofile: {soft: 500, hard: 600}, core: 0}
    sysctls: {net.core.somaxconn: 333, net/ipv4/ip_default_ttl: 55}
    cap_drop: [ALL]
    cap_add: [CHOWN, NET_ADMIN]
    security_opt: ["no-new-privileges:true", "seccomp=unconfined"]
    pids_limit: 77
    cpuset: "0"
    cpu_quota: 50000
    mem_limit: 48m
    oom_score_adj: 900
    environment:
      PROBES: |
        tmpfs=stat -f -c '%T %b' /scratch; stat -c %a:%u:%g /scratch
        shm=stat -f -c %b /dev/shm
        ulimits=ulimit -Sn; ulimit -Hn; ulimit -Hc
        sysctl=cat /proc/sys/net/core/somaxconn /proc/sys/net/ipv4/ip_default_ttl
        restrictions=grep -E '^(CapEff|CapBnd|NoNewPrivs|Seccomp|Cpus_allowed_list):' /proc/self/status
        pids=limit pids.max pids/pids.max
        cpu=limit cpu.max cpu/cpu.cfs_quota_us
        memory=limit memory.max memory/memory.limit_in_bytes
        OOM score=cat /proc/self/oom_score_adj
  interactive:
    image: $REGISTRY/busybox
    configs: [{source: probe, target: /probe.sh}]
    stop_grace_period: 1s
    command: [sh, /probe.sh]
    stdin_open: true
    tmpfs: ["/state:ro"]
    volumes: [{type: tmpfs, target: /scratch, read_only: true}]
    environment:
      PROBES: input=timeout 1 cat /proc/$$$$/fd/0 && echo ended || echo open
  deployed:
    <<: *probe
    deploy:
      resources:
        limits: {cpus: "0.75", memory: 64M, pids: 88}
        reservations: {memory: 32M}
    environment:
      PROBES: |
        pids=limit pids.max pids/pids.max
        cpu=limit cpu.max cpu/cpu.cfs_quota_us
        memory=limit memory.max memory/memory.limit_in_bytes
  mounting:
    <<: *probe
    image: $REGISTRY/declaring
    user: "0"
    devices: [/dev/zero:/dev/extra]
    volumes:
      - shared:/state
      - /anonymous
      - ./files:/readonly:ro
      - ./data:/data
      - ./missing:/missing
      - ./app.env:/etc/app.env:ro
      - $HOST_DIRECTORY/created:/host
      - /sys:/sys:ro
      - ./password:/proc/uptime:ro
      - {type: tmpfs, target: /scratch, tmpfs: {size: 1m}}
    configs: [{source: probe, target: /probe.sh}, inline]
    secrets: [password, {source: token, target: /etc/token}]
    environment:
      PROBES: |
        mounts=writable /anonymous /readonly /data /missing /host
        named volume=cat /state/seed; stat -c '%u %a' /state
        read-only files=/readonly/nested/run; head -n 1 /etc/app.env
        writable file=echo more >>/data/file; cat /data/file
        configs and secrets=cat /inline /run/secrets/password /etc/token
        device=head -c 3 /dev/extra | wc -c
        system paths=cat /proc/uptime; stat -f -c %T /sys
  named_service:
    <<: *probe
    container_name: keys-container
    hostname: box
    domainname: example.test
    extra_hosts: ["printer:192.0.2.7"]
    dns_search: [corp.test]
    dns_opt: ["attempts:1"]
    networks: {default: {aliases: [nickname, api.example.test]}}
    expose: [80]
    ports: ["3000:80", "3001-3002:81-82", "3003:69/udp", "127.0.0.1:3004:80", {target: 80, published: 3005, mode: host}]
    environment:
      PROBES: |
        names=hostname; hostname -f; cat /proc/sys/kernel/domainname; grep printer /etc/hosts
        resolver=grep -oE 'corp.test|attempts:1' /etc/resolv.conf
        servers=cd /tmp; echo served >index.html; for port in 80 81 82; do httpd -p $$port; done
  client:
    <<: *probe
    links: ["named_service:linked"]
    volumes: [shared:/state:ro]
    cpus: 0.5
    depends_on: [mounting]
    environment:
      PROBES: cpu=limit cpu.max cpu/cpu.cfs_quota_us
  offline:
    <<: *probe
    network_mode: none
    ipc: host
    volumes: ["/srv/sys:/sys:ro", "/srv/media:/media:ro"]
    environment:
      PROBES: |
        addresses=ip -o -4 address | wc -l
        volume at /sys=cat /sys/mark
  bridged:
    <<: *probe
    network_mode: bridge
    dns: [192.0.2.53]
    environment:
      PROBES: |
        addresses=ip -o -4 address | wc -l
        resolver=grep nameserver /etc/resolv.conf
  host:
    <<: *probe
    network_mode: host
    pid: host
    ipc: host
    # Not `privileged`, which Docker 20.10 fails to start on hosts that lack a capability.
    cap_add: [SYS_ADMIN]
    environment:
      PROBES: |
        address=ip -o address | grep -c " $HOST/"
        processes=ps -o comm | grep -qE 'dockerd|tepui' && echo of the host
        mount=mount -t tmpfs tmpfs /tmp && echo allowed
  optional:
    <<: *probe
    profiles: [debug]

networks:
  default: {name: keys}
volumes:
  shared:
configs:
  probe: {file: probe.sh}
  inline: {content: "shell is $APP_SHELL\n"}
secrets:
  password: {file: password}
  token: {environment: APP_SHELL}

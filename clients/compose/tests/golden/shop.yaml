# The keys that reach a definition, and each one that the two formats translate differently.
services:
  db:
    image: postgres:17
    restart: unless-stopped
    init: false
    user: "999:999"
    shm_size: 128m
    stop_signal: SIGINT
    stop_grace_period: 1m
    environment: {POSTGRES_PASSWORD_FILE: /run/secrets/password, PGPORT: 5432}
    secrets: [password, {source: licence, target: /etc/licence, mode: 0o400}]
    volumes: [data:/data, /anonymous, ./conf:/conf, /etc/localtime:/etc/localtime:ro]
    ports: ["31080:80", "127.0.0.1:5432:5432"]
    healthcheck: {test: [CMD, pg_isready], interval: 2s, timeout: 3s, retries: 5, start_period: 30s}
    mem_limit: 512m
    cpus: 1.5

  migrate:
    image: shop/app:1
    entrypoint: [sh, -c]
    command: [./migrate]
    environment: [STEP=1]
    secrets: [password]
    volumes: [data:/data:ro, /scratch]
    depends_on: {db: {condition: service_healthy}}
    deploy:
      placement: {constraints: [node.labels.rack == r1]}

  # An app that never restarts.
  seed:
    image: shop/app:1
    command: seed --all
    restart: "no"

  My_Web:
    image: shop/app:1
    pull_policy: always
    working_dir: /srv
    read_only: true
    tmpfs: [/tmp]
    volumes: [./www:/www:ro, ./www/index.html:/etc/error.html:ro]
    configs: [banner]
    ports: ["80", "5353:53/udp", {target: 443, published: 8443, mode: host}]
    dns_search: [.]
    extra_hosts: [legacy:10.0.0.9]
    networks: {default: {aliases: [www]}}
    labels:
      traefik.http.routers.web.rule: Host(`shop.example`)
    depends_on:
      migrate: {condition: service_completed_successfully}
      db: {condition: service_started, restart: true}
      cache: {condition: service_started}
    deploy:
      replicas: 3
      endpoint_mode: dnsrr
      restart_policy: {condition: on-failure, delay: 5s, max_attempts: 3, window: 1m}
      update_config: {parallelism: 2, order: start-first, failure_action: rollback, monitor: 20s}
      resources:
        reservations: {cpus: "0.25", memory: 64m}
        limits: {cpus: "1", memory: 256m}
      placement:
        constraints: [node.hostname != db.example]
        preferences: [spread: node.labels.rack]
        max_replicas_per_node: 2

  # Its image declares a VOLUME and a HEALTHCHECK.
  cache:
    image: redis:8
    container_name: shop-redis
    dns: 10.0.0.1
    sysctls: {net.core.somaxconn: 1024}
    ulimits: {nofile: {soft: 1024, hard: 4096}}
    cap_drop: [ALL]
    security_opt: [no-new-privileges]

  worker:
    build: .
    networks: [backbone]
    scale: 2
    gpus: all

  exporter:
    image: prom/node-exporter
    network_mode: host
    pid: host
    privileged: true
    restart: always
    volumes: [/proc:/host/proc:ro]
    deploy: {mode: global}

  proxy:
    image: nginx
    network_mode: bridge
    hostname: edge
    expose: [8080]
    labels:
      traefik.http.routers.proxy.rule: Host(`proxy.example`)

networks:
  backbone: {external: true}

volumes:
  data:
    x-tepui-backup: {every: 1h, keep: 24}

secrets:
  password: {file: password.txt}
  licence: {external: true}

configs:
  banner: {content: Welcome}

# `proxy`, `api` and `db` stay. `edge` and `cache` are replaced when their targets are set.
# Each service that is in one network has a forbidden peer on its own agent, and one on the other.
x-service: &service
  image: ${IMAGE}
  command: sh /probe.sh
  stop_grace_period: 0s
  volumes: ["./probe.sh:/probe.sh:ro"]
  environment: [PATIENCE]
  labels: {TEPUI_DRAIN_DELAY: 0}
  healthcheck: {test: wget -qO- 127.0.0.1, interval: 1s, retries: 60}

services:
  proxy:
    <<: *service
    networks: [front]
    deploy: {placement: {constraints: [node.hostname == h4]}}
  api:
    <<: *service
    networks: [front, back]
    ports: ["${PORT}:80"]
    deploy: {replicas: 2, placement: {constraints: [node.hostname != h6], max_replicas_per_node: 1}}
  db:
    <<: *service
    networks: [back]
    labels:
      traefik.http.routers.db.rule: Host(`db${PORT}.example`)
    deploy: {placement: {constraints: [node.hostname == h5]}}
  edge:
    <<: *service
    networks: [front]
    environment: [PATIENCE, "TARGETS=${EDGE_TARGETS:-}"]
    deploy: {placement: {constraints: [node.hostname == h5]}}
  cache:
    <<: *service
    networks: [back]
    environment: [PATIENCE, "TARGETS=${CACHE_TARGETS:-}"]
    deploy: {placement: {constraints: [node.hostname == h4]}, update_config: {order: start-first}}

networks:
  front:
  back: {internal: true}

name: shop

x-service: &service
  image: ${IMAGE}
  mem_limit: 64m
  expose: [80]
  healthcheck:
    test: [CMD, wget, -qO-, http://127.0.0.1/]
    interval: 1s
    retries: 600

x-delays: &delays
  TEPUI_DRAIN_DELAY: 1
  TEPUI_READY_DELAY: 0

services:
  db:
    <<: *service
    image: ${REGISTRY}/shop/db
    mem_limit: 3g
    command: ledger db
    volumes: [data:/data]
    labels:
      <<: *delays
      traefik.http.routers.db.rule: Host(`db.example`)
      vip_PORT0: tcp://11.0.9.2:80

  web:
    <<: *service
    command: ledger web
    environment: [VERSION]
    depends_on: [db]
    deploy:
      replicas: ${REPLICAS}
      placement: {max_replicas_per_node: 2}
      update_config: {order: start-first}
      resources:
        reservations: {cpus: "1"}
    labels:
      <<: *delays
      traefik.http.routers.web.rule: Host(`web.example`)
      vip_PORT0: tcp://11.0.9.1:80

volumes:
  data:

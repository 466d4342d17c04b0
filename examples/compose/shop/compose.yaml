# A small shop that needs only busybox: a migration fills a volume, `catalog` serves it, and `web` is the front end.
services:
  migrate:
    image: busybox
    mem_limit: 64m
    command: sh -c 'test -e /data/products || echo tea, coffee >/data/products'
    volumes: [data:/data]

  catalog:
    image: busybox
    mem_limit: 64m
    command: httpd -f -h /data
    volumes: [data:/data]
    depends_on:
      migrate: {condition: service_completed_successfully}
    healthcheck:
      test: [CMD, wget, -qO-, http://127.0.0.1/products]
      interval: 2s

  web:
    image: busybox
    mem_limit: 64m
    command: httpd -f -h /www
    environment:
      TITLE: ${TITLE:-Our products}
    volumes: [./www:/www:ro]
    depends_on: [catalog]
    deploy: {replicas: 2}
    labels:
      traefik.http.routers.shop.rule: Host(`shop.example`)
      traefik.http.services.shop.loadbalancer.server.port: 80

volumes:
  data:

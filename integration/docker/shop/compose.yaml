# Docker Compose ignores `placement` and the ingress label.
services:
  db:
    image: $REGISTRY/postgres
    container_name: shop_db
    restart: always
    healthcheck:
      test: [CMD, psql, -h, 127.0.0.1, -U, postgres, -c, select 1]
      interval: 1s
      start_period: 2m
    environment: [EDIT]
    deploy:
      placement:
        constraints: ["node.hostname != $CACHE_HOST", "node.hostname != $WEB_HOST"]
  migrate:
    image: $REGISTRY/postgres
    entrypoint: [psql, -h, shop_db, -U, postgres, -v, ON_ERROR_STOP=1]
    command: -f /migrations/001.sql
    volumes: [./migrations:/migrations:ro]
    depends_on:
      db: {condition: service_healthy}
  cache:
    image: $REGISTRY/redis
    command: redis-server --protected-mode no --appendonly yes --appendfsync always
    restart: always
    ports: ["6379:6379"]
    volumes: [./cache:/data]
    cap_drop: [ALL]
    read_only: true
    healthcheck: {test: redis-cli ping, interval: 1s, start_period: 2m}
    deploy:
      placement:
        constraints: ["node.hostname == $CACHE_HOST"]
  api:
    image: $REGISTRY/busybox
    init: true
    command: sh -c 'echo $VERSION >/tmp/api; exec httpd -f -h /tmp'
    healthcheck: {test: wget -qO- 127.0.0.1/api, interval: 1s, start_period: 2m}
    scale: 2
  web:
    image: $REGISTRY/nginx
    ports: ["3000:80"]
    volumes: [./nginx.conf:/etc/nginx/nginx.conf:ro]
    labels:
      traefik.http.routers.web.rule: Host(`shop.example`)
    healthcheck: {test: wget -qO- 127.0.0.1, interval: 1s, start_period: 2m}
    depends_on:
      api: {condition: service_started}
      cache: {condition: service_healthy}
      migrate: {condition: service_completed_successfully}
    deploy:
      placement:
        constraints: ["node.hostname == $WEB_HOST"]

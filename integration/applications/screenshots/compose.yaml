# The stack in the README's pictures.
name: shop
services:
  web:
    image: nginx
    restart: always
    ports: ["8081:80"]
    volumes: [./web.conf:/etc/nginx/conf.d/default.conf:ro]
    labels:
      traefik.http.routers.shop.rule: Host(`shop.example`)
    depends_on: [db, cache]
    deploy: {replicas: 3, resources: {reservations: {cpus: "0.5", memory: 512m}}}

  db:
    image: postgres
    restart: always
    environment: {POSTGRES_PASSWORD_FILE: /run/secrets/db_password}
    secrets: [db_password]
    volumes: [database:/var/lib/postgresql/data]
    healthcheck: {test: [CMD, pg_isready, -U, postgres], interval: 2s, retries: 30}
    deploy: {resources: {reservations: {cpus: "2", memory: 4g}}}

  cache:
    image: redis
    restart: always
    volumes: [sessions:/data]
    healthcheck: {test: [CMD, redis-cli, ping], interval: 2s, retries: 30}
    deploy: {resources: {reservations: {cpus: "1", memory: 1g}}}

secrets:
  db_password: {file: ./password.txt}

volumes:
  database:
  sessions:

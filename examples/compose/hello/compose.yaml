# A web server whose image is built from this directory.
services:
  web:
    build: .
    mem_limit: 64m
    labels:
      traefik.http.routers.hello.rule: Host(`hello.example`)
      traefik.http.services.hello.loadbalancer.server.port: 80

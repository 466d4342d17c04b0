name: lab

x-service: &service
  image: ${IMAGE}
  mem_limit: 128m
  # Serves a file of 100 MB, and echoes lines on port 7.
  command: >-
    sh -c 'cd /tmp; echo hello >index.html; truncate -s 100000000 large;
    nc -ll -p 7 -e cat & exec httpd -f -p 80'

services:
  web:
    <<: *service
    ports: ["8081:80", "8007:7"]
    networks: [back]
    deploy:
      replicas: 2
      placement: {constraints: [node.hostname == h2]}
    labels:
      traefik.http.routers.web.rule: Host(`web.example`)
      traefik.http.services.web.loadbalancer.server.port: 80
      vip_PORT0: tcp://11.0.9.1:80
      vip_PORT1: tcp://11.0.9.1:7
  client:
    <<: *service
    networks: [back, default]
    deploy:
      placement: {constraints: [node.hostname == h3]}
  other:
    <<: *service
    deploy:
      placement: {constraints: [node.hostname == h2]}

networks:
  back:

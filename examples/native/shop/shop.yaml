# yaml-language-server: $schema=../../../schemas/stack.json
# The shop of ../../compose/shop in native definitions, with a nightly job. docs/reference/fields.md explains each field.
kind: network
name: shop
---
kind: app
id: /shop/catalog
cmd: |
  test -e data/products || echo tea, coffee >data/products
  exec httpd -f -h data
cpus: 0.1
mem: 32
networks: [{name: shop}]
container:
  docker: {image: busybox}
  portMappings: [{containerPort: 80}]
  volumes:
    - {containerPath: data, mode: RW, persistent: {size: 10}}
healthChecks:
  - {protocol: MESOS_HTTP, path: /products, delaySeconds: 0, intervalSeconds: 2, timeoutSeconds: 1}
---
kind: app
id: /shop/web
instances: 2
cmd: |
  mkdir cgi-bin
  cat >cgi-bin/index.cgi <<'END'
  #!/bin/sh
  printf 'Content-Type: text/plain\r\n\r\n%s: ' "$TITLE"
  wget -qO- http://catalog.shop.marathon.mesos/products
  END
  chmod +x cgi-bin/index.cgi
  exec httpd -f
env: {TITLE: Our products}
cpus: 0.1
mem: 32
dependencies: [/shop/catalog]
networks: [{name: shop}]
container:
  docker: {image: busybox}
  portMappings: [{containerPort: 80}]
labels:
  traefik.http.routers.shop.rule: Host(`shop.example`)
---
kind: job
name: shop-report
group: /shop
schedule: 30 2 * * *
command: wget -qO- http://catalog.shop.marathon.mesos/products | wc -w
container:
  image: busybox
  network: USER
  networkInfos: [{name: shop}]

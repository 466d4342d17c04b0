# A second project, which joins the network of the first.
name: neighbour
services:
  visitor:
    image: $REGISTRY/busybox
    init: true
    command: sleep 1000
    networks: [shared]
networks:
  shared: {external: true, name: keys}

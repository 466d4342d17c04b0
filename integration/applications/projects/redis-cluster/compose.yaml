x-node: &node
  image: redis
  restart: always
  command: redis-server --cluster-enabled yes --cluster-node-timeout 5000 --appendonly yes

services:
  node1:
    <<: *node
    volumes:
      - node1:/data
    networks:
      cluster:
        ipv4_address: 172.28.0.11

  node2:
    <<: *node
    volumes:
      - node2:/data
    networks:
      cluster:
        ipv4_address: 172.28.0.12

  node3:
    <<: *node
    volumes:
      - node3:/data
    networks:
      cluster:
        ipv4_address: 172.28.0.13

  creator:
    image: redis
    restart: on-failure
    command:
      - sh
      - -c
      - >-
        redis-cli -h 172.28.0.11 cluster info | grep cluster_known_nodes:3 ||
        redis-cli --cluster create 172.28.0.11:6379 172.28.0.12:6379 172.28.0.13:6379 --cluster-yes
    networks:
      - cluster
    depends_on: [node1, node2, node3]

networks:
  cluster:
    driver: bridge
    ipam:
      config:
        - subnet: 172.28.0.0/24
          ip_range: 172.28.0.128/25

volumes:
  node1:
  node2:
  node3:

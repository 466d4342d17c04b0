x-member: &member
  image: etcd
  restart: always

x-environment: &environment
  ETCD_DATA_DIR: /etcd-data
  ETCD_INITIAL_CLUSTER: etcd1=https://etcd1:2380,etcd2=https://etcd2:2380,etcd3=https://etcd3:2380
  ETCD_LISTEN_PEER_URLS: https://0.0.0.0:2380
  ETCD_LISTEN_CLIENT_URLS: http://0.0.0.0:2379
  ETCD_PEER_CLIENT_CERT_AUTH: "true"
  ETCD_PEER_TRUSTED_CA_FILE: /certs/ca.crt
  ETCD_QUOTA_BACKEND_BYTES: "100000000"

services:
  etcd1:
    <<: *member
    environment:
      <<: *environment
      ETCD_NAME: etcd1
      ETCD_INITIAL_ADVERTISE_PEER_URLS: https://etcd1:2380
      ETCD_ADVERTISE_CLIENT_URLS: http://etcd1:2379
      ETCD_PEER_CERT_FILE: /certs/etcd1.crt
      ETCD_PEER_KEY_FILE: /certs/etcd1.key
    volumes:
      - ./certs:/certs:ro
      - etcd1:/etcd-data

  etcd2:
    <<: *member
    environment:
      <<: *environment
      ETCD_NAME: etcd2
      ETCD_INITIAL_ADVERTISE_PEER_URLS: https://etcd2:2380
      ETCD_ADVERTISE_CLIENT_URLS: http://etcd2:2379
      ETCD_PEER_CERT_FILE: /certs/etcd2.crt
      ETCD_PEER_KEY_FILE: /certs/etcd2.key
    volumes:
      - ./certs:/certs:ro
      - etcd2:/etcd-data

  etcd3:
    <<: *member
    environment:
      <<: *environment
      ETCD_NAME: etcd3
      ETCD_INITIAL_ADVERTISE_PEER_URLS: https://etcd3:2380
      ETCD_ADVERTISE_CLIENT_URLS: http://etcd3:2379
      ETCD_PEER_CERT_FILE: /certs/etcd3.crt
      ETCD_PEER_KEY_FILE: /certs/etcd3.key
    volumes:
      - ./certs:/certs:ro
      - etcd3:/etcd-data

volumes:
  etcd1:
  etcd2:
  etcd3:

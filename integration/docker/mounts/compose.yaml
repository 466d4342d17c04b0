# IN_HOME is the project's directory, relative to the home directory.
x-service: &service
  image: $REGISTRY/busybox
  command: sleep 1000
  stop_grace_period: 0s

services:
  # Each spelling names a directory that nothing else mounts.
  apart:
    <<: *service
    volumes:
      - ./plain:/m/plain
      - ./slash/:/m/slash
      - ${PWD}/variable:/m/variable
      - ABSOLUTE/absolute:/m/absolute
      - ./dots/../dots:/m/dots
      - {type: bind, source: long/../long, target: /m/long}
      - ~/${IN_HOME}/tilde:/m/tilde
      - ${PWD}/read-only:/read-only:ro
      - ${PWD}/file:/file

  # Each spelling names the directory of `first`.
  same:
    <<: *service
    volumes:
      - ./shared/:/m/slash
      - ${PWD}/shared:/m/variable
      - ABSOLUTE/shared:/m/absolute
      - ./shared/../shared:/m/dots
      - {type: bind, source: ./shared, target: /m/long}
      - ~/${IN_HOME}/shared:/m/tilde

  # Nested directories, with the outer one first and last: across services, and in one service.
  first:
    <<: *service
    volumes:
      - ./shared:/shared
      - ./media:/media
      - ./site/uploads:/uploads
      - ./outer-first:/outer-first
      - ./outer-first/inner:/inner-last
      - ./outer-last/inner:/inner-first
      - ./outer-last:/outer-last
      - store:/store
  second:
    <<: *service
    volumes:
      - ${PWD}/media/downloads:/downloads
      - ./site:/site

  part:
    <<: *service
    volumes:
      - {type: volume, source: store, target: /part, volume: {subpath: one/part}}

volumes:
  store:

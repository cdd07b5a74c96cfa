# Three members on one machine, each with a volume of its own, to try things out:
#
#   make image
#   docker compose -f deploy/compose.yaml up --detach --wait
#   bin/latchkey status --endpoints=127.0.0.1:2379,127.0.0.1:22379,127.0.0.1:32379
#   docker compose -f deploy/compose.yaml down            # with --volumes to forget the data
#
# docs/containers.md says how to replace a member, grow, shrink and restore.
#
# They share one disk and one power supply, so this is no protection against the loss of either. Other machines reach none
# of the ports: there is no TLS here.

x-member: &member
  image: ${LATCHKEY_IMAGE:-latchkey}
  restart: unless-stopped
  stop_grace_period: 20s
  mem_limit: 7g # the default quota needs 6.2 GiB
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  networks: [cluster]
  healthcheck:
    test: ["CMD", "/latchkey", "health", "--timeout=3s"]
    interval: 2s
    timeout: 4s
    retries: 3
    start_period: 10m # for loading a large store; the first check that passes ends it

x-cluster: &cluster
  ETCD_INITIAL_CLUSTER: a=http://a:2380,b=http://b:2380,c=http://c:2380
  ETCD_INITIAL_CLUSTER_TOKEN: compose
  # For one `docker compose run`, after a majority is lost.
  LATCHKEY_FORCE_NEW_CLUSTER: ${LATCHKEY_FORCE_NEW_CLUSTER:-false}

services:
  a:
    <<: *member
    environment:
      <<: *cluster
      ETCD_NAME: a
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://a:2380
      ETCD_ADVERTISE_CLIENT_URLS: http://a:2379
    ports: ["127.0.0.1:${LATCHKEY_PORT_A:-2379}:2379"]
    volumes: ["a:/var/lib/latchkey"]
  b:
    <<: *member
    environment:
      <<: *cluster
      ETCD_NAME: b
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://b:2380
      ETCD_ADVERTISE_CLIENT_URLS: http://b:2379
    ports: ["127.0.0.1:${LATCHKEY_PORT_B:-22379}:2379"]
    volumes: ["b:/var/lib/latchkey"]
  c:
    <<: *member
    environment:
      <<: *cluster
      ETCD_NAME: c
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://c:2380
      ETCD_ADVERTISE_CLIENT_URLS: http://c:2379
    ports: ["127.0.0.1:${LATCHKEY_PORT_C:-32379}:2379"]
    volumes: ["c:/var/lib/latchkey"]
  # Spares, to grow the cluster. They start only when they are named.
  d:
    <<: *member
    profiles: [spare]
    environment:
      <<: *cluster
      ETCD_NAME: d
      ETCD_INITIAL_CLUSTER: a=http://a:2380,b=http://b:2380,c=http://c:2380,d=http://d:2380,e=http://e:2380
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://d:2380
      ETCD_ADVERTISE_CLIENT_URLS: http://d:2379
    volumes: ["d:/var/lib/latchkey"]
  e:
    <<: *member
    profiles: [spare]
    environment:
      <<: *cluster
      ETCD_NAME: e
      ETCD_INITIAL_CLUSTER: a=http://a:2380,b=http://b:2380,c=http://c:2380,d=http://d:2380,e=http://e:2380
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://e:2380
      ETCD_ADVERTISE_CLIENT_URLS: http://e:2379
    volumes: ["e:/var/lib/latchkey"]

networks:
  cluster:

volumes:
  a:
  b:
  c:
  d:
  e:

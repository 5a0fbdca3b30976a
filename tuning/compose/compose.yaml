# Three nodes on one host. See docs/operations/containers.md.
# In .env, put a secret that contains $ in single quotes, or Compose takes the rest for a variable.
name: rollcall

x-node: &node
  image: rollcall
  environment:
    - ROLLCALL__CLUSTER__META=rollcall-1,rollcall-2,rollcall-3
    - ROLLCALL__CLUSTER__SECRET=${CLUSTER_SECRET:?set CLUSTER_SECRET to 16 or more random characters}
    - ROLLCALL__ADMIN__TOKEN=${ADMIN_TOKEN:?set ADMIN_TOKEN to 16 or more random characters}
    # Sets ROLLCALL__ACCESS__OPEN if OPEN_PORTS is set, and otherwise ROLLCALL__ACCESS__FIRST_PASSWORD.
    - ROLLCALL__ACCESS__${OPEN_PORTS:+OPEN=}${OPEN_PORTS:-FIRST_PASSWORD=${FIRST_PASSWORD:?set FIRST_PASSWORD for a new cluster, or OPEN_PORTS=bolt,nacos for an existing one whose clients do not log in}}
    - ROLLCALL__NODE__CORES=1
  read_only: true
  cap_drop: [ALL]
  security_opt: [no-new-privileges]
  restart: unless-stopped
  stop_grace_period: 90s
  healthcheck:
    test: [CMD, /usr/bin/rollcall, ready]
    interval: 5s
    start_period: 60s

# Nacos clients compute the gRPC port as their server port plus 1000.
services:
  rollcall-1:
    <<: *node
    hostname: rollcall-1
    volumes: ["data-1:/var/lib/rollcall"]
    ports: ["127.0.0.1:9603:9603", "127.0.0.1:8848:8848", "127.0.0.1:9848:9848"]
  rollcall-2:
    <<: *node
    hostname: rollcall-2
    volumes: ["data-2:/var/lib/rollcall"]
    ports: ["127.0.0.1:9604:9603", "127.0.0.1:8849:8848", "127.0.0.1:9849:9848"]
  rollcall-3:
    <<: *node
    hostname: rollcall-3
    volumes: ["data-3:/var/lib/rollcall"]
    ports: ["127.0.0.1:9605:9603", "127.0.0.1:8850:8848", "127.0.0.1:9850:9848"]

volumes:
  data-1:
  data-2:
  data-3:

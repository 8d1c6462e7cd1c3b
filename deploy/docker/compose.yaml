# Three replicas on one machine, and optionally Prometheus, Alertmanager and Grafana. All ports are published only on
# 127.0.0.1. From the root of the repository:
#   deploy/static/build
#   deploy/docker/create-secrets
#   docker compose -f deploy/docker/compose.yaml --profile monitoring up --wait
name: muster

x-hardening: &hardening
  restart: unless-stopped
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-replica: &replica
  <<: *hardening
  build: {context: ../../target/static/image, dockerfile: ../../../deploy/docker/Dockerfile}
  read_only: true
  tmpfs: [/tmp]
  # Secrets keep the owner and mode that they have on the host.
  group_add: ["${SECRETS_GID:?run deploy/docker/create-secrets first}"]
  stop_grace_period: 60s
  healthcheck:
    test: [CMD, /usr/bin/muster, health]
    interval: 5s
    timeout: 5s
    start_period: 1m
  secrets: [data-key, bootstrap-token, join-token, peer-ca.crt, peer.crt, peer.key, api.crt, api.key]

x-settings: &settings
  MUSTER_INITIAL_CLUSTER: a=a.example:31659,b=b.example:31659,c=c.example:31659
  MUSTER_BOOTSTRAP_TOKEN_FILE: /run/secrets/bootstrap-token
  MUSTER_AUTO_JOIN_TOKEN_FILE: /run/secrets/join-token
  MUSTER_DATA_KEY_FILE: /run/secrets/data-key
  MUSTER_PEER_CA: /run/secrets/peer-ca.crt
  MUSTER_PEER_CERT: /run/secrets/peer.crt
  MUSTER_PEER_KEY: /run/secrets/peer.key
  MUSTER_TLS_CERT: /run/secrets/api.crt
  MUSTER_TLS_KEY: /run/secrets/api.key
  # The port in ../monitoring/prometheus.yml, whose host names are the aliases below.
  MUSTER_OPS_LISTEN: 0.0.0.0:31656

services:
  a:
    <<: *replica
    environment:
      <<: *settings
      MUSTER_NAME: a
      MUSTER_PEER_ADDRESS: a.example:31659
      MUSTER_AUTO_JOIN: grpcs://b.example:1650
    networks: {default: {aliases: [a.example]}}
    ports: ["127.0.0.1:31650:1650", "127.0.0.1:31657:1657", "127.0.0.1:31658:1658"]
    volumes: ["data-a:/var/lib/muster"]
  b:
    <<: *replica
    environment:
      <<: *settings
      MUSTER_NAME: b
      MUSTER_PEER_ADDRESS: b.example:31659
      MUSTER_AUTO_JOIN: grpcs://c.example:1650
    networks: {default: {aliases: [b.example]}}
    ports: ["127.0.0.1:31750:1650"]
    volumes: ["data-b:/var/lib/muster"]
  c:
    <<: *replica
    environment:
      <<: *settings
      MUSTER_NAME: c
      MUSTER_PEER_ADDRESS: c.example:31659
      MUSTER_AUTO_JOIN: grpcs://a.example:1650
    networks: {default: {aliases: [c.example]}}
    ports: ["127.0.0.1:31850:1650"]
    volumes: ["data-c:/var/lib/muster"]

  prometheus:
    <<: *hardening
    profiles: [monitoring]
    image: prom/prometheus:v3.5.0
    read_only: true
    ports: ["127.0.0.1:9090:9090"]
    volumes: ["../monitoring:/etc/prometheus:ro", "prometheus:/prometheus"]
  alertmanager:
    <<: *hardening
    profiles: [monitoring]
    image: prom/alertmanager:v0.28.1
    read_only: true
    networks: {default: {aliases: [alertmanager.example]}}
    ports: ["127.0.0.1:9093:9093"]
    volumes: ["../monitoring/alertmanager.yml:/etc/alertmanager/alertmanager.yml:ro", "alertmanager:/alertmanager"]
  grafana:
    <<: *hardening
    profiles: [monitoring]
    image: grafana/grafana:12.1.1
    environment:
      GF_SECURITY_DISABLE_INITIAL_ADMIN_CREATION: "true"
      GF_AUTH_ANONYMOUS_ENABLED: "true"
    ports: ["127.0.0.1:3000:3000"]
    configs:
      - {source: grafana-datasources, target: /etc/grafana/provisioning/datasources/muster.yaml}
      - {source: grafana-dashboards, target: /etc/grafana/provisioning/dashboards/muster.yaml}
    volumes: ["../monitoring:/etc/grafana/dashboards:ro"]

configs:
  grafana-datasources:
    content: |
      apiVersion: 1
      datasources:
        - {name: Prometheus, type: prometheus, access: proxy, url: "http://prometheus:9090", isDefault: true}
  grafana-dashboards:
    content: |
      apiVersion: 1
      providers:
        - {name: muster, type: file, options: {path: /etc/grafana/dashboards}}

secrets:
  data-key: {file: secrets/data-key}
  bootstrap-token: {file: secrets/bootstrap-token}
  join-token: {file: secrets/join-token}
  peer-ca.crt: {file: secrets/tls/a/peer-ca.crt}
  peer.crt: {file: secrets/tls/a/peer.crt}
  peer.key: {file: secrets/tls/a/peer.key}
  api.crt: {file: secrets/tls/a/api.crt}
  api.key: {file: secrets/tls/a/api.key}

volumes:
  data-a:
  data-b:
  data-c:
  prometheus:
  alertmanager:

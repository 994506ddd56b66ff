# Each start script gets a setting in its own way, and each health check looks for that setting.
x-expect: {inside: "apache:9092", topics: {kept: 1}}
x-node: &node
  image: ${RINGLOG_IMAGE}
  healthcheck:
    test: >
      flags="--bootstrap-server localhost:9092 --topic kept" &&
      kafka-topics $$flags --create --if-not-exists && kafka-configs $$flags --describe --all | grep ' retention.ms=-1 '
services:
  apache:
    <<: *node
    hostname: apache
    command: /etc/kafka/docker/run KAFKA_LOG_RETENTION_MS=-1
  confluent:
    <<: *node
    command: /etc/confluent/docker/run KAFKA_LOG_RETENTION_MS=-1
  confluent-edited:
    <<: *node
    command: bash -c 'echo export KAFKA_LOG_RETENTION_MS=-1 >>/etc/confluent/docker/configure; exec /etc/confluent/docker/run'
  bitnami:
    <<: *node
    command: /opt/bitnami/scripts/kafka/run.sh --override log.retention.ms=-1
  written:
    <<: *node
    command: bash -c 'echo log.retention.ms=-1 >/mnt/shared/config/server.properties; exec /etc/confluent/docker/launch'
  replaced:
    <<: *node
    command: /etc/kafka/docker/run
    configs: [{source: run, target: /etc/kafka/docker/run, mode: 0o755}]
configs:
  run:
    content: |
      #!/bin/bash
      echo log.retention.ms=-1 >/tmp/server.properties
      exec kafka-server-start /tmp/server.properties

# For confluentinc/cp-kafka, in the style of Sentry: three volumes, large messages, few descriptors, and nc.
x-expect: {inside: "kafka:9092", topics: {events: 1, outcomes: 1, state: 4}}
services:
  kafka:
    image: ${RINGLOG_IMAGE}
    ulimits: {nofile: 4096}
    volumes: ["data:/var/lib/kafka/data", "log:/var/lib/kafka/log", "secrets:/etc/kafka/secrets"]
    environment:
      CLUSTER_ID: q1Sh-9_ISia_zwGINzRvyQ
      KAFKA_PROCESS_ROLES: broker,controller
      KAFKA_NODE_ID: 1001
      KAFKA_LISTENERS: PLAINTEXT://0.0.0.0:29092,EXTERNAL://0.0.0.0:9092,CONTROLLER://0.0.0.0:29093
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://127.0.0.1:29092,EXTERNAL://kafka:9092
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: PLAINTEXT:PLAINTEXT,EXTERNAL:PLAINTEXT,CONTROLLER:PLAINTEXT
      KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
      KAFKA_CONTROLLER_QUORUM_VOTERS: 1001@127.0.0.1:29093
      KAFKA_MESSAGE_MAX_BYTES: 50000000
      KAFKA_MAX_REQUEST_SIZE: 50000000
      KAFKA_LOG_RETENTION_HOURS: 24
      KAFKA_LOG4J_ROOT_LOGLEVEL: WARN
      KAFKA_CONFLUENT_SUPPORT_METRICS_ENABLE: "false"
    healthcheck:
      test: nc -z localhost 9092
  setup:
    image: ${RINGLOG_IMAGE}
    depends_on: {kafka: {condition: service_healthy}}
    entrypoint: [/bin/sh, -ec]
    command:
      - |
        server=(--bootstrap-server kafka:9092)
        for topic in events outcomes; do
          kafka-topics "$${server[@]}" --list | grep -qx $$topic || kafka-topics "$${server[@]}" --create --topic $$topic
        done
        kafka-topics "$${server[@]}" --create --if-not-exists --topic state --partitions 4 --config cleanup.policy=compact
        kafka-configs "$${server[@]}" --alter --entity-type topics --entity-name events --add-config retention.ms=3600000
        kafka-topics "$${server[@]}" --describe --topic events | grep retention.ms=3600000
volumes: {data: , log: , secrets: }

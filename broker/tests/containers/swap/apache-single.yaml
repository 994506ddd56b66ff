# For apache/kafka, in the style of Jaeger's tests: only the host connects, and the cluster's id is not a UUID.
x-expect: {outside: "localhost:9092", topics: {spans: 2}}
services:
  kafka:
    image: ${RINGLOG_IMAGE}
    ports: ["127.0.0.1:9092:9092"]
    volumes: ["data:/var/lib/kafka/data"]
    environment:
      CLUSTER_ID: tracing_tests
      KAFKA_PROCESS_ROLES: broker,controller
      KAFKA_NODE_ID: 1
      KAFKA_LISTENERS: PLAINTEXT://:9092,CONTROLLER://:9094
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://localhost:9092
      KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
      KAFKA_CONTROLLER_QUORUM_VOTERS: 1@kafka:9094
      KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR: 1
      KAFKA_NUM_PARTITIONS: 2
    healthcheck:
      test: /opt/kafka/bin/kafka-topics.sh --list --bootstrap-server localhost:9092
  setup:
    image: ${RINGLOG_IMAGE}
    network_mode: service:kafka
    depends_on: {kafka: {condition: service_healthy}}
    working_dir: /opt/kafka/bin
    command: ./kafka-topics.sh --bootstrap-server localhost:9092 --create --if-not-exists --topic spans
volumes:
  data:

# For apache/kafka, in the style of Kafka's own examples: a separate controller, and no id for the cluster.
x-expect: {inside: "broker-1:19092", topics: {orders: 2}}
x-common: &common
  KAFKA_CONTROLLER_QUORUM_VOTERS: 9@controller:9093
  KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
  KAFKA_INTER_BROKER_LISTENER_NAME: PLAINTEXT
  KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR: 1
  KAFKA_SHARE_COORDINATOR_STATE_TOPIC_REPLICATION_FACTOR: 1
  KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS: 0
  KAFKA_LOG_DIRS: /tmp/kraft-combined-logs
services:
  controller:
    image: ${RINGLOG_IMAGE}
    environment:
      <<: *common
      KAFKA_NODE_ID: 9
      KAFKA_PROCESS_ROLES: controller
      KAFKA_LISTENERS: CONTROLLER://:9093
    healthcheck:
      test: [CMD, nc, -vz, -w, "2", localhost, "9093"]
  broker-1: &broker
    image: ${RINGLOG_IMAGE}
    depends_on: {controller: {condition: service_healthy}}
    environment: &environment
      <<: *common
      KAFKA_NODE_ID: 1
      KAFKA_PROCESS_ROLES: broker
      KAFKA_LISTENERS: PLAINTEXT://:19092
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://broker-1:19092
    healthcheck:
      test: ./opt/kafka/bin/kafka-cluster.sh cluster-id --bootstrap-server localhost:19092 || exit 1
  broker-2:
    <<: *broker
    environment: {<<: *environment, KAFKA_NODE_ID: 2, KAFKA_ADVERTISED_LISTENERS: "PLAINTEXT://broker-2:19092"}
  setup:
    image: ${RINGLOG_IMAGE}
    depends_on: {broker-1: {condition: service_healthy}, broker-2: {condition: service_healthy}}
    entrypoint: /opt/kafka/bin/kafka-topics.sh
    command: --bootstrap-server broker-1:19092,broker-2:19092 --create --topic orders --partitions 2 --replication-factor 2

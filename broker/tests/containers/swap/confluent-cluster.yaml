# For confluentinc/cp-kafka, in the style of Confluent's demos: three nodes, and a set-up that waits with cub.
x-expect: {inside: "kafka-2:9092", topics: {clicks: 3}}
services:
  kafka-1: &node
    image: ${RINGLOG_IMAGE}
    mem_limit: 512m
    environment: &environment
      CLUSTER_ID: q1Sh-9_ISia_zwGINzRvyQ
      KAFKA_PROCESS_ROLES: broker,controller
      KAFKA_NODE_ID: 1
      KAFKA_LISTENERS: PLAINTEXT://0.0.0.0:9092,CONTROLLER://0.0.0.0:9093
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://kafka-1:9092
      KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
      KAFKA_CONTROLLER_QUORUM_VOTERS: 1@kafka-1:9093,2@kafka-2:9093,3@kafka-3:9093
      KAFKA_AUTO_CREATE_TOPICS_ENABLE: "false"
      KAFKA_HEAP_OPTS: -Xmx256m
      KAFKA_METRIC_REPORTERS: io.confluent.metrics.reporter.ConfluentMetricsReporter
    healthcheck:
      test: [CMD, kafka-broker-api-versions, --bootstrap-server, "localhost:9092"]
  kafka-2:
    <<: *node
    environment: {<<: *environment, KAFKA_NODE_ID: 2, KAFKA_ADVERTISED_LISTENERS: "PLAINTEXT://kafka-2:9092"}
  kafka-3:
    <<: *node
    environment: {<<: *environment, KAFKA_NODE_ID: 3, KAFKA_ADVERTISED_LISTENERS: "PLAINTEXT://kafka-3:9092"}
  setup:
    image: ${RINGLOG_IMAGE}
    environment: {KAFKA_BROKER_ID: ignored, KAFKA_ZOOKEEPER_CONNECT: ignored}
    command: >
      bash -c 'cub kafka-ready -b kafka-1:9092 3 120 && /bin/kafka-topics --bootstrap-server kafka-1:9092
      --create --topic clicks --partitions 3 --replication-factor 3 --config min.insync.replicas=2'

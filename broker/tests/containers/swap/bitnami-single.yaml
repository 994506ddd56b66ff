# For bitnami/kafka, in the style of Bitnami's own file: node 0, no advertised host, and a set-up that does not wait.
x-expect: {inside: "kafka:9092", topics: {jobs: 2}}
services:
  kafka:
    image: ${RINGLOG_IMAGE}
    volumes: ["data:/bitnami"]
    environment:
      - KAFKA_CFG_PROCESS_ROLES=controller,broker
      - KAFKA_CFG_NODE_ID=0
      - KAFKA_CFG_LISTENERS=PLAINTEXT://:9092,CONTROLLER://:9093
      - KAFKA_CFG_ADVERTISED_LISTENERS=PLAINTEXT://:9092
      - KAFKA_CFG_CONTROLLER_LISTENER_NAMES=CONTROLLER
      - KAFKA_CFG_CONTROLLER_QUORUM_VOTERS=0@kafka:9093
    healthcheck:
      test: [CMD, kafka-topics.sh, "--bootstrap-server=:9092", --list]
  setup:
    image: ${RINGLOG_IMAGE}
    depends_on: [kafka]
    command: kafka-topics.sh --bootstrap-server kafka:9092 --create --if-not-exists --topic jobs --partitions 2
volumes:
  data:

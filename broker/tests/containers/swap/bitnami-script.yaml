# For bitnami/kafka 3.3: its older variables, another user, and a mounted script that creates the topics.
x-expect: {outside: "127.0.0.1:9092", topics: {mails: 2}}
services:
  kafka:
    image: ${RINGLOG_IMAGE}
    user: "1001"
    init: true
    ports: ["127.0.0.1:9092:9092"]
    volumes: ["data:/bitnami/kafka"]
    configs: [{source: topics, target: /docker-entrypoint-initdb.d/topics.sh}]
    environment:
      ALLOW_PLAINTEXT_LISTENER: "yes"
      KAFKA_ENABLE_KRAFT: "yes"
      KAFKA_KRAFT_CLUSTER_ID: abcdefghijklmnopqrstuv
      KAFKA_BROKER_ID: 1
      KAFKA_CFG_BROKER_ID: 1
      KAFKA_CFG_PROCESS_ROLES: broker,controller
      KAFKA_CFG_LISTENERS: PLAINTEXT://:9092,CONTROLLER://:9093
      KAFKA_CFG_ADVERTISED_LISTENERS: PLAINTEXT://127.0.0.1:9092
      KAFKA_CFG_CONTROLLER_LISTENER_NAMES: CONTROLLER
      KAFKA_CFG_CONTROLLER_QUORUM_VOTERS: 1@127.0.0.1:9093
    healthcheck:
      test: /opt/bitnami/kafka/bin/kafka-topics.sh --bootstrap-server 127.0.0.1:9092 --topic mails --describe
configs:
  topics:
    content: kafka-topics.sh --bootstrap-server localhost:9092 --create --if-not-exists --topic mails --partitions 2 &
volumes:
  data:

# `kafka-server-start` ignores the variables in Kafka's images, so this one must not shorten the file's retention.
x-expect: {refusal: "KAFKA_LOG_RETENTION_HOURS: Kafka would ignore this variable"}
services:
  kafka:
    image: ${RINGLOG_IMAGE}
    command: kafka-server-start /server.properties
    environment: {KAFKA_LOG_RETENTION_HOURS: 1}
    configs: [server.properties]
configs:
  server.properties:
    content: log.retention.hours=-1

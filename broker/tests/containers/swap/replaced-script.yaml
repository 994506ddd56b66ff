# For confluentinc/cp-kafka: the image's default command is replaced by a script, which may give any setting.
x-expect: {refusal: "Give the container the command of"}
services:
  kafka:
    image: ${RINGLOG_IMAGE}
    configs: [{source: run, target: /etc/confluent/docker/run}]
configs:
  run:
    content: KAFKA_LOG_RETENTION_MS=-1 exec /etc/confluent/docker/launch

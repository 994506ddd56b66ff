# A broker cannot tell whether others use the same ZooKeeper. If it started, each would be a cluster of its own.
x-expect: {refusal: remove this setting}
services:
  kafka:
    image: ${RINGLOG_IMAGE}
    environment:
      KAFKA_ZOOKEEPER_CONNECT: zookeeper:2181
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://kafka:9092

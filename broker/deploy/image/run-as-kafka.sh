#!/bin/bash
# Takes the place of the start scripts of Kafka's images. It runs the broker with the KAFKA_* variables.

# Apache's script takes variables as its arguments.
while [[ ${1-} =~ ^[A-Za-z_][A-Za-z0-9_]*= ]]; do
    export "${1?}"
    shift
done
export RINGLOG_HAS_START_SCRIPT=yes

# Testcontainers starts a ZooKeeper inside the container, for this broker alone.
if [[ ${KAFKA_ZOOKEEPER_CONNECT-} == localhost:2181 ]]; then
    echo "Ringlog runs as a single node, and does not use the ZooKeeper at $KAFKA_ZOOKEEPER_CONNECT." >&2
    unset KAFKA_ZOOKEEPER_CONNECT
fi
# Each library of Testcontainers waits for one of these phrases of Kafka's log.
(
    until ringlog probe >/dev/null 2>&1; do
        kill -0 $$ 2>/dev/null || exit
        sleep 0.1
    done
    echo "Ringlog is ready. For Testcontainers: Transitioning from RECOVERY to RUNNING," \
        "Kafka Server started, [KafkaServer id=${KAFKA_BROKER_ID:-1}] started"
) &
exec /usr/local/bin/entrypoint "${@/#--override/--set}"

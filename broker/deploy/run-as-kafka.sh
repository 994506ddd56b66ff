#!/bin/sh
# Stands in for the start script of Kafka's images. It runs the broker with the KAFKA_* variables.
# Testcontainers waits for a certain line of Kafka's log, so that line is printed once the broker serves.
(
    until ringlog probe >/dev/null 2>&1; do
        kill -0 $$ 2>/dev/null || exit
        sleep 0.1
    done
    echo "Ringlog is ready. For Testcontainers: Transitioning from RECOVERY to RUNNING"
) &
exec ringlog

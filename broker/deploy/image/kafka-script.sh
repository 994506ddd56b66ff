#!/bin/bash
# Each of Kafka's scripts is a link to this file.
[[ $(basename "$0" .sh) == kafka-server-start ]] || exec ringlog kafka-script "$0" "$@"

if [[ ! -f ${1-} ]]; then
    echo "$0: expected a properties file, found '${1-}'. Mount one, or run ringlog with KAFKA_* variables." >&2
    exit 1
fi
exec /usr/local/lib/ringlog/run-as-kafka.sh --as-kafka-server-start --config "$@"

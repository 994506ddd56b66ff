#!/bin/bash
# The entry point of the image. It passes its arguments to ringlog, unless they name a program.
set -e
if [[ ${1-} == /* ]] || type -P -- "${1-}" >/dev/null; then
    exec "$@"
fi
# A start script of Kafka's images that somebody has replaced may give settings, so it must not be skipped.
if [[ ! ${RINGLOG_HAS_START_SCRIPT-} && ${1--} == -* ]] &&
    ! (cd / && sha256sum --check --quiet usr/local/lib/ringlog/start-scripts.sha256 >&2); then
    echo "Ringlog's default command does not run the changed scripts above. Give the container the command of" \
        "Kafka's image: /etc/kafka/docker/run, /etc/confluent/docker/run or /opt/bitnami/scripts/kafka/run.sh" >&2
    exit 1
fi
# Bitnami's image runs these scripts before its broker. They often create topics in the background.
if (($# == 0)); then
    for script in /docker-entrypoint-initdb.d/*.sh; do
        if [[ -x $script ]]; then
            "$script"
        elif [[ -e $script ]]; then
            # shellcheck source=/dev/null
            source "$script"
        fi
    done
fi
exec ringlog "$@"

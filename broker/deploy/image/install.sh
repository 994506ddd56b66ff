#!/bin/bash
# install.sh ROOT: lays out the scripts and folders of the image below ROOT.
# Most of them are at the places where the images of Apache, Confluent and Bitnami have theirs.
set -euo pipefail
umask 022
source=$(dirname "$(realpath "$0")")
scripts=usr/local/lib/ringlog
mkdir -p "$1"
cd "$1"

# link SCRIPT PATH...
link() {
    local path
    install -D -t "$scripts" "$source/$1"
    for path in "${@:2}"; do
        mkdir -p "$(dirname "$path")"
        ln -s "/$scripts/$1" "$path"
    done
}

link entrypoint.sh usr/local/bin/entrypoint opt/bitnami/scripts/kafka/entrypoint.sh
link run-as-kafka.sh etc/kafka/docker/run etc/confluent/docker/launch opt/bitnami/scripts/kafka/run.sh
link nc.sh usr/bin/nc
link kafka-script.sh usr/local/bin/cub
for name in acls broker-api-versions client-metrics cluster configs console-{consumer,producer,share-consumer} \
    {consumer,producer}-perf-test {,consumer-,share-,streams-}groups delegation-tokens delete-records dump-log \
    e2e-latency features get-offsets leader-election log-dirs metadata-{quorum,shell} reassign-partitions \
    run-class server-{start,stop} storage topics transactions; do
    link kafka-script.sh usr/bin/kafka-"$name"{,.sh} opt/{,bitnami/}kafka/bin/kafka-"$name".sh
done

# In Confluent's image, sh is bash, and commands rely on that.
ln -s bash usr/bin/sh
# Testcontainers and many compose files edit the steps of Confluent's start. Here the steps begin empty.
steps=etc/confluent/docker
echo '#!/bin/bash' | tee "$steps"/{bash-config,configure,ensure} >/dev/null
printf '%s\n' '#!/bin/bash' 'set -e' "/$steps/configure" "/$steps/ensure" "exec /$steps/launch" >"$steps/run"

# A compose file may name any user. A new volume takes its mode from the folder that it covers.
chmod -R 777 "$steps"
install -d -m 1777 tmp
install -d -m 777 var/lib/ringlog var/lib/kafka{,/data} bitnami{,/kafka{,/data}} tmp/{kafka-logs,kraft-combined-logs}

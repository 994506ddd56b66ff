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
link run-as-kafka.sh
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
# These are no links, because a file that is mounted over a link replaces the link's target.
starts=(etc/kafka/docker/run etc/confluent/docker/launch opt/bitnami/scripts/kafka/run.sh)
for path in "${starts[@]}"; do
    mkdir -p "$(dirname "$path")"
    printf '%s\n' '#!/bin/bash' "exec /$scripts/run-as-kafka.sh \"\$@\"" >"$path"
    chmod 755 "$path"
done
# Testcontainers and many compose files edit the steps of Confluent's start. Here the steps begin empty.
# What `configure` exports becomes settings in Confluent's image, so it runs in the same shell.
steps=etc/confluent/docker
echo '#!/bin/bash' | tee "$steps"/{bash-config,configure,ensure} >/dev/null
cat >"$steps/run" <<END
#!/bin/bash
set -e
source /$steps/bash-config
for variable; do export "\$variable"; done
source /$steps/configure
/$steps/ensure
exec /$steps/launch
END
sha256sum "${starts[@]}" "$steps"/{bash-config,configure,ensure,run} >"$scripts/start-scripts.sha256"

# A compose file may name any user. A new volume takes its mode from the folder that it covers.
chmod -R 777 "$steps"
install -d -m 1777 tmp
install -d -m 777 var/lib/ringlog var/lib/kafka{,/data} bitnami{,/kafka{,/data}} tmp/{kafka-logs,kraft-combined-logs}
# Start commands write settings to these places, and would go on without them if that failed.
install -d -m 777 mnt/shared/config etc/kafka opt/kafka/config {opt/,}bitnami/kafka/config

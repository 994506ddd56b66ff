#!/usr/bin/env bash
# arm64.sh ARM X86: tests the programs in the folder ARM, under QEMU, against those in the folder X86.
#
# The two brokers take turns on one data directory. Each is killed under load, so the other one has
# to recover its files. All connections use TLS. QEMU offers no io_uring to an emulated process:
# `cargo acceptance devices --arm64` tests that backend.
set -euo pipefail
declare -A programs=([arm]=$(realpath "$1") [x86]=$(realpath "$2"))
declare -A emulator=([arm]="qemu-aarch64 -cpu cortex-a53 -L /usr/aarch64-linux-gnu" [x86]="")
codecs=(none gzip snappy lz4 zstd)
host=127.93.$((RANDOM % 256)).1
export RINGLOG_BOOTSTRAP_SERVER=$host:29092 RINGLOG_HTTP_LISTEN=$host:29644
export RINGLOG_COMMAND_CONFIG=client.properties

# /tmp may be in memory, and then has no direct I/O.
work=$(mktemp -d -p /var/tmp)
trap 'jobs -p | xargs -r kill -9 || true; rm -rf "$work"' EXIT
cd "$work"

# start ARCH PROGRAM ARGUMENT...: starts a program in the background. Its process id is then $!.
start() { ${emulator[$1]} "${programs[$1]}/$2" "${@:3}" <&0 & }
run() { start "$@" && wait $!; }

# await COMMAND...: repeats the command until it succeeds, while the broker lives.
await() {
    local deadline=$((SECONDS + 120))
    until "$@" 2>/dev/null; do
        kill -0 "$broker"
        ((SECONDS < deadline)) || { echo "This still fails: $*" >&2; exit 1; }
        sleep 0.2
    done
}

start_broker() {
    echo "=== The broker runs on $1."
    start "$1" ringlog --listen "SSL://$RINGLOG_BOOTSTRAP_SERVER" --set ssl.keystore.location=broker.pem \
        --data-dir data --shards 2 --memory 256M
    broker=$!
    await run x86 ringlog probe
}

kcat_tls() {
    timeout 120 kcat -b "$RINGLOG_BOOTSTRAP_SERVER" -X security.protocol=ssl -X ssl.ca.location=ca.pem "$@"
}

# kcat and the commands for ARM64 write with every codec. Each then reads what both have ever written.
check_codecs() {
    local codec
    for codec in "${codecs[@]}"; do
        seq -f "kcat $codec %g" 2000 | tee -a expected | kcat_tls -P -t codecs -z "$codec"
        seq -f "arm $codec %g" 2000 | tee -a expected | run arm ringlog produce codecs --compression "$codec"
    done
    kcat_tls -C -t codecs -e -q -X check.crcs=true | cmp - expected
    run arm ringlog consume codecs | cmp - expected
}

has_lines() { (($(wc -l <"$1") >= $2)); }

# hand_over FROM TO: kills the broker on FROM while a producer on TO writes, and starts the broker on TO.
hand_over() {
    local topic=$1-to-$2 producer reader
    start "$2" ringlog-loadgen produce --topic "$topic" --partitions 6 --rate 1000 --duration 15 \
        --drain 60 --verify --ack-log "$topic.acks"
    producer=$!
    await has_lines "$topic.acks" 200
    kill -9 "$broker"
    wait "$broker" || (($? == 128 + 9))
    # The producer must not have finished yet.
    kill -0 "$producer"
    start_broker "$2"
    wait "$producer"
    for reader in x86 arm; do
        run "$reader" ringlog-loadgen consume --topic "$topic" --verify --check-acks "$topic.acks"
    done
}

certificate=(openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes)
"${certificate[@]}" -subj /CN=ca -keyout ca.key -out ca.pem
"${certificate[@]}" -subj /CN=broker -CA ca.pem -CAkey ca.key -keyout broker.pem -out broker.pem \
    -addext basicConstraints=CA:false -addext "subjectAltName=IP:$host"
printf '%s\n' security.protocol=SSL ssl.truststore.type=PEM ssl.truststore.location=ca.pem >client.properties

start_broker arm
run arm ringlog topic create codecs --partitions 1
check_codecs
hand_over arm x86
check_codecs
hand_over x86 arm
check_codecs
kill "$broker"
wait "$broker"
run x86 ringlog log verify data
run arm ringlog log verify data

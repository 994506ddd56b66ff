#!/bin/bash
# The one form of netcat that health checks use: it succeeds if a port accepts a connection.
usage() {
    echo "Ringlog's image has only this form of nc: nc -z [-v] [-w SECONDS] HOST PORT" >&2
    exit 2
}

options=$(getopt --name nc --options zvnw: -- "$@") || usage
eval "set -- $options"
seconds=10
while getopts zvnw: option; do
    case $option in
        z) only_connect=yes ;;
        v) verbose=yes ;;
        w) seconds=$OPTARG ;;
        *) ;;
    esac
done
shift $((OPTIND - 1))
[[ $only_connect && $# == 2 ]] || usage

# shellcheck disable=SC2016 # The inner shell expands the arguments.
if timeout "$seconds" bash -c ': <>"/dev/tcp/$1/$2"' nc "$@" 2>/dev/null; then
    [[ ! $verbose ]] || echo "Connected to $1:$2." >&2
else
    [[ ! $verbose ]] || echo "Cannot connect to $1:$2." >&2
    exit 1
fi

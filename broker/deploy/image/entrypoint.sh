#!/bin/bash
# The entry point of the image. It passes its arguments to ringlog, unless they name a program.
set -e
if [[ ${1-} == /* ]] || type -P -- "${1-}" >/dev/null; then
    exec "$@"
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

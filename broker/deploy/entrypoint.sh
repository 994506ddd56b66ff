#!/bin/sh
# The entry point of the image. It passes its arguments to ringlog, unless they name a program.
case "${1-}" in
    sh | bash | ringlog | ringlog-loadgen | /*) exec "$@" ;;
    *) exec ringlog "$@" ;;
esac

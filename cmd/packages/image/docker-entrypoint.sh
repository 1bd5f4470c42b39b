#!/bin/sh
# Passes flags, init, join, recover and ring to helenus-agent.
# Like the official Cassandra image, runs anything else as a command.
case "${1-}" in
-f | -R | -D*) exec cassandra "$@" ;;
'' | -* | init | join | recover | ring) exec helenus-agent "$@" ;;
esac
exec "$@"

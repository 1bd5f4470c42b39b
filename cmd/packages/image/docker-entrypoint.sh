#!/bin/sh
# Passes flags, init, join and ring to helenus-agent. Like the official Cassandra image, runs anything else as a command.
case "${1-}" in
-f | -R | -D*) exec cassandra "$@" ;;
'' | -* | init | join | ring) exec helenus-agent "$@" ;;
esac
exec "$@"

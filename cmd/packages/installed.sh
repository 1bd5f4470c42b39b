#!/bin/sh
# Runs after installation or upgrade. It does not start the node, which must be configured first.
set -e
if ! getent group helenus >/dev/null 2>&1; then
  groupadd --system helenus 2>/dev/null || addgroup -S helenus
fi
if ! getent passwd helenus >/dev/null 2>&1; then
  useradd --system --gid helenus --home-dir /var/lib/helenus --no-create-home --shell /usr/sbin/nologin helenus 2>/dev/null ||
    adduser -S -D -H -h /var/lib/helenus -s /sbin/nologin -G helenus helenus
fi
mkdir -p /var/lib/helenus
chown helenus:helenus /var/lib/helenus
chmod 750 /var/lib/helenus
if [ -d /run/systemd/system ]; then
  systemctl daemon-reload || true
fi
# An upgrade does not restart a running node; use ctl rolling restart.
if [ "$1" = configure ] && [ -z "$2" ] || [ "$1" = 1 ]; then
  echo 'Helenus is installed. Create a cluster with `helenus-agent init`, or add this host to one with `helenus-agent join`.'
fi

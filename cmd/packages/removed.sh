#!/bin/sh
# A purge deletes what init and join wrote under /etc. The data is never deleted, and neither is the user who owns it.
set -e
if [ "$1" = purge ]; then
  rm -f /etc/helenus/helenus.yaml /etc/helenus/cassandra-rackdc.properties /etc/systemd/system/helenus.service.d/data.conf
  rmdir /etc/helenus /etc/systemd/system/helenus.service.d /var/lib/helenus 2>/dev/null || true
  echo 'The data directories of Helenus were kept. Delete them by hand if you no longer need them.'
fi
if [ -d /run/systemd/system ]; then
  systemctl daemon-reload || true
fi

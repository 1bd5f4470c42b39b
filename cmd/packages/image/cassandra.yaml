# The node reads this file unless /etc/helenus/helenus.yaml exists, or init or join has been run on its volume.
# Omitted keys have their defaults. Addresses and seeds come from CASSANDRA_ variables, and never from this file.
# These keys are here for scripts that edit them.
cluster_name: Test Cluster
authenticator: AllowAllAuthenticator
authorizer: AllowAllAuthorizer

# How long to keep the snapshots that DROP, TRUNCATE and scrub take. 0s keeps them until `ctl clearsnapshot`.
auto_snapshot_ttl: 7d

---
# The variables of the role. docs/operations/ansible.md shows how to use them.

# The name of the cluster. Required.
helenus_cluster_name: ""
# Allows founding a new cluster.
helenus_found_cluster: false

# A .deb or .rpm file on your machine, or an HTTP or HTTPS URL of one. Required.
helenus_package: ""
# "sha256:" followed by the file's checksum. Required for a URL. If it is set, a local file is checked too.
helenus_package_checksum: ""
# Keys and values for helenus.yaml.
helenus_settings: {}

# The variables of this paragraph apply only when a host founds or joins the cluster.
# Where nodes and clients reach the node.
helenus_address: "{{ ansible_host | default(inventory_hostname) }}"
# The node's location.
helenus_datacenter: datacenter1
helenus_rack: rack1
# The partitioner, and the node's tokens as one string with commas. `helenus-agent ring --ansible` prints them for a
# restore.
helenus_partitioner: ""
helenus_tokens: ""
# One directory for each data disk.
helenus_data_directories: [/var/lib/helenus]

# A consistency level that restarts must preserve in all keyspaces. Without one, that is LOCAL_QUORUM where a keyspace
# has enough replicas.
helenus_consistency: ""
# How long to wait for a lease, and for a restarted node to count as a replica.
helenus_lease_timeout: 10m

---
# docs/operations/ansible.md describes these variables.

helenus_cluster_name: ""
helenus_found_cluster: false

helenus_package: ""
helenus_package_checksum: ""
helenus_settings: {}

# These apply only when a host founds or joins the cluster.
helenus_address: "{{ ansible_host | default(inventory_hostname) }}"
helenus_datacenter: datacenter1
helenus_rack: rack1
helenus_partitioner: ""
helenus_tokens: ""
helenus_data_directories: [/var/lib/helenus]

helenus_consistency: ""
helenus_lease_timeout: 10m

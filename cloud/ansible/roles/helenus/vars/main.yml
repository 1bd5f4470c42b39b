---
helenus_config_file: /etc/helenus/helenus.yaml
helenus_admin_socket: /run/helenus/admin-127.0.0.1-7199.sock
# ctl must act on the host's own node, whatever clusters root has logged in to or selected.
helenus_ctl_environment:
  CTL_CONFIG: /dev/null
  CTL_CLUSTER: ""
  CTL_HOST: 127.0.0.1:7199
# Each host has its own owner, by which it recognizes the lease that an interrupted run has left.
# An owner has at most 64 characters.
helenus_lease_owner: ansible-{{ inventory_hostname[:56] }}

helenus_package_is_url: "{{ helenus_package is match('https?://') }}"
helenus_package_format: "{{ helenus_package.split('?') | first | split('.') | last }}"
helenus_package_copy: /var/cache/helenus/helenus.{{ helenus_package_format }}

# init and join have acted on these settings before helenus_settings is written, or the role relies on their defaults.
helenus_reserved_settings:
  - admin_port
  - admin_socket
  - certificates
  - cluster_name
  - commitlog_directory
  - data_file_directories
  - listen_address
  - listen_interface
  - storage_port

# The service starts only after helenus_settings is written, because some settings apply only to a node's first start.
helenus_setup_flags: >-
  {{ ['--no-start', '--address', helenus_address, '--dc', helenus_datacenter, '--rack', helenus_rack]
     + (['--set', 'partitioner=' ~ helenus_partitioner] if helenus_partitioner else [])
     + (['--set', 'num_tokens=' ~ helenus_tokens.split(',') | length, '--set', 'initial_token=' ~ helenus_tokens]
        if helenus_tokens else [])
     + ['--data'] | product(helenus_data_directories) | flatten }}

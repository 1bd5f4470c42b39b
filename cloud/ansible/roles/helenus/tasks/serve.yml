---
# Starts the members, founds the cluster if the survey has decided so, and joins the other hosts.

- name: Install the package on the new hosts
  ansible.builtin.import_tasks: package.yml
  when: not helenus_host.is_configured

- name: Found the cluster
  when: inventory_hostname == helenus_founder_name | default('')
  block:
    - name: Create the cluster and its CA
      ansible.builtin.command:
        argv: >-
          {{ ['helenus-agent', 'init', '--cluster', helenus_cluster_name, '--seeds', helenus_seeds | join(',')]
             + helenus_setup_flags }}
        creates: "{{ helenus_config_file }}"
      vars:
        helenus_seeds: "{{ groups.helenus | map('extract', hostvars, ['helenus_host', 'address']) }}"

    - name: Configure the founder
      ansible.builtin.import_tasks: settings.yml

- name: Start the members
  when: helenus_host.is_configured or inventory_hostname == helenus_founder_name | default('')
  block:
    - name: Start the node
      ansible.builtin.import_tasks: start.yml

    - name: Note that the node serves
      ansible.builtin.group_by:
        key: helenus_serving
      changed_when: false

- name: Join the new hosts
  ansible.builtin.include_tasks: join.yml
  when: inventory_hostname not in groups.helenus_serving | default([])

- name: Look for the lease of an interrupted run
  when: helenus_host.is_configured
  block:
    - name: List the maintenance leases
      ansible.builtin.command:
        cmd: ctl maintenance status -o json
      environment: "{{ helenus_ctl_environment }}"
      register: helenus_status
      changed_when: false

    - name: Note that the node is still leased
      ansible.builtin.group_by:
        key: helenus_leased
      changed_when: false
      when: helenus_lease_owner in helenus_leases | map(attribute='owner') | list
      vars:
        helenus_leases: "{{ (helenus_status.stdout | from_json).leases or [] }}"

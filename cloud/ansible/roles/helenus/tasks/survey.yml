---
# Changes nothing on the hosts. Sorts them into the groups helenus_configured and helenus_new, and may choose a founder.

- name: Check the variables
  ansible.builtin.assert:
    that: not helenus_mistakes
    fail_msg: "{{ helenus_mistakes | join(' ') }}"
    quiet: true
  vars:
    helenus_misplaced: "{{ helenus_settings | list | intersect(helenus_reserved_settings) }}"
    helenus_rules:
      - broken: "{{ ansible_check_mode }}"
        remedy: Run the playbook without --check, which it does not support.
      - broken: "{{ not helenus_cluster_name }}"
        remedy: Set helenus_cluster_name.
      - broken: "{{ helenus_package_format not in ['deb', 'rpm'] }}"
        remedy: Set helenus_package to the path or URL of a .deb or .rpm file.
      - broken: "{{ helenus_package_is_url and helenus_package_checksum is not match('sha256:[0-9a-f]{64}$') }}"
        remedy: A URL in helenus_package needs helenus_package_checksum, as sha256:HEX.
      - broken: "{{ helenus_misplaced | length > 0 }}"
        remedy: Remove {{ helenus_misplaced | join(', ') }} from helenus_settings; see docs/operations/ansible.md.
    helenus_mistakes: "{{ helenus_rules | selectattr('broken') | map(attribute='remedy') | list }}"

- name: Look for a configuration, data and a running node
  ansible.builtin.shell:
    cmd: |
      set -eu
      if [ -e {{ helenus_config_file }} ]; then echo configured; fi
      for directory in {{ (helenus_data_directories + ['/var/lib/helenus']) | map('quote') | join(' ') }}; do
        if [ -d "$directory/data" ] && [ -n "$(ls -A "$directory/data")" ]; then echo data; fi
      done
      systemctl show --value --property ActiveState helenus
  register: helenus_survey
  changed_when: false

- name: Record the state of the host
  ansible.builtin.set_fact:
    helenus_host:
      address: "{{ helenus_address }}"
      is_configured: "{{ 'configured' in helenus_survey.stdout_lines }}"
      # A member that has lost either its configuration or its data still shows that a cluster exists.
      is_member: "{{ 'configured' in helenus_survey.stdout_lines or 'data' in helenus_survey.stdout_lines }}"
      service: "{{ helenus_survey.stdout_lines | last }}"

- name: Decide whether to found a cluster
  when: ansible_play_hosts | map('extract', hostvars, 'helenus_host') | selectattr('is_member') | list | length == 0
  run_once: true  # noqa: run-once[task]
  block:
    # A host that is unreachable or left out by --limit may be a member, and a second cluster would split the clients.
    - name: Require a response from every host
      ansible.builtin.assert:
        that: not helenus_silent
        fail_msg: >-
          No cluster was founded or joined: none of the hosts that were checked is a member, and
          {{ helenus_silent | join(', ') }} could not be checked. Make every host reachable, and run without --limit.
        quiet: true
      vars:
        helenus_silent: "{{ groups.helenus | difference(ansible_play_hosts) | sort }}"

    - name: Require the order to found a cluster
      ansible.builtin.assert:
        that: helenus_found_cluster | bool
        fail_msg: >-
          No host of the inventory is a member of a cluster. To found a new, empty cluster, pass
          -e helenus_found_cluster=true. If there should be one, check the inventory and the mounts of the data disks.
        quiet: true

    - name: Choose the first host as the founder
      ansible.builtin.set_fact:
        helenus_founder_name: "{{ groups.helenus | first }}"

- name: Group the hosts by their state
  ansible.builtin.group_by:
    key: helenus_{{ 'configured' if helenus_host.is_configured else 'new' }}
  changed_when: false

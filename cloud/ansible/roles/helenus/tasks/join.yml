---
- name: Require a member that serves
  ansible.builtin.assert:
    that: groups.helenus_serving is defined
    fail_msg: This host cannot join, because no member serves. Start the members, and include one of them in --limit.
    quiet: true

- name: Join without logging the token, which gives access to all data
  vars:
    helenus_contact: "{{ groups.helenus_serving | first }}"
  block:
    - name: Create a join token for this host
      ansible.builtin.command:
        cmd: ctl join-token create --quiet --uses 1 --ttl 10m
      environment: "{{ helenus_ctl_environment }}"
      delegate_to: "{{ helenus_contact }}"
      register: helenus_token
      changed_when: true
      no_log: true

    # With the name among the flags, join refuses a member of another cluster.
    - name: Join the cluster
      ansible.builtin.command:
        argv: >-
          {{ ['helenus-agent', 'join', hostvars[helenus_contact].helenus_host.address, '-',
              '--set', 'cluster_name=' + helenus_cluster_name | to_json] + helenus_setup_flags }}
        stdin: "{{ helenus_token.stdout }}"
        creates: "{{ helenus_config_file }}"
      no_log: true
  rescue:
    - name: Report the failed join
      ansible.builtin.fail:
        msg: "Cannot join the cluster: {{ ansible_failed_result.stderr | default(ansible_failed_result.msg, true) }}"

- name: Configure the new node
  ansible.builtin.import_tasks: settings.yml

- name: Start the new node
  ansible.builtin.import_tasks: start.yml

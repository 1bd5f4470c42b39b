---
- name: Write the settings without logging them, because they may have passwords
  block:
    # init or join has written the rest of the file. If a key is repeated, its last value wins.
    - name: Write the settings
      ansible.builtin.blockinfile:
        path: "{{ helenus_config_file }}"
        marker: "# {mark} helenus_settings, managed by Ansible"
        block: "{{ helenus_settings | to_nice_yaml(indent=2) if helenus_settings else '' }}"
        owner: root
        group: helenus
        mode: "0640"
        # Only a draft beside the real file is checked as the service's user, and finds the files that it refers to.
        validate: >-
          sh -ec 'trap "rm -f $1" EXIT; install -m 640 -g helenus "$0" "$1"; helenus-agent --check --config "$1"'
          %s {{ helenus_config_file }}.draft
      register: helenus_write
      no_log: true
  rescue:
    - name: Report the rejected settings
      ansible.builtin.fail:
        msg: "{{ helenus_config_file }} was not changed; correct helenus_settings: {{ helenus_write.msg }}"

---
# Updates the files of a member, and adds it to the group helenus_outdated if it needs a restart.

- name: Update the package
  ansible.builtin.import_tasks: package.yml

- name: Update the settings
  ansible.builtin.import_tasks: settings.yml

# The node also knows of changes that an interrupted run has made, and checks them against its data and feature level.
- name: Ask the node what a restart would change
  ansible.builtin.uri:
    url: http://localhost/v1/restart/preview
    unix_socket: "{{ helenus_admin_socket }}"
    use_proxy: false
    timeout: 90
  register: helenus_preview
  when: helenus_host.service == 'active'

- name: Require that the node could start again
  ansible.builtin.fail:
    msg: >-
      The node still runs, but would not start again: {{ helenus_preview.json.error }}.
      Correct helenus_package or helenus_settings, and run the playbook again before this host reboots.
  when: helenus_preview.json.error is defined

- name: Note that the node needs a restart
  ansible.builtin.group_by:
    key: helenus_outdated
  changed_when: false
  when:
    - helenus_host.service in ['active', 'activating']
    - helenus_install is changed or helenus_write is changed
      or helenus_preview.json.build is defined or helenus_preview.json.settings is defined

---
- name: Clear the start limit of a failed service
  ansible.builtin.command:
    cmd: systemctl reset-failed helenus  # noqa: command-instead-of-module
  changed_when: true
  when: helenus_host.service == 'failed'

# After an outage a node may need others in order to start, so none may wait before all have been started.
- name: Enable and start the service
  ansible.builtin.systemd_service:
    name: helenus
    enabled: true
    state: started
    no_block: true
    daemon_reload: "{{ not helenus_host.is_configured }}"

# The module would not wait for a service that is starting already.
- name: Wait until the node serves, which a new one does after it has streamed its data
  ansible.builtin.command:
    cmd: systemctl start helenus  # noqa: command-instead-of-module
  changed_when: false
  when: helenus_host.service != 'active'

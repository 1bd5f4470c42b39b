---
# A failure keeps the lease, so that no other tool stops a fellow replica. The next run takes the lease over.

- name: Wait until the node may stop, and take its lease
  ansible.builtin.command:
    cmd: >-
      ctl maintenance begin --owner {{ helenus_lease_owner | quote }}
      --consistency {{ helenus_consistency | quote }} --timeout {{ helenus_lease_timeout | quote }}
  environment: "{{ helenus_ctl_environment }}"
  changed_when: true

- name: Restart the node
  ansible.builtin.systemd_service:
    name: helenus
    state: restarted

- name: Wait until the node serves, and end its lease
  ansible.builtin.command:
    cmd: ctl maintenance end --owner {{ helenus_lease_owner | quote }} --timeout {{ helenus_lease_timeout | quote }}
  environment: "{{ helenus_ctl_environment }}"
  changed_when: true

---
# Installs, extends and updates the cluster of the inventory group helenus. See docs/operations/ansible.md.

- name: Find out which hosts are members
  hosts: helenus
  become: true
  gather_facts: false
  tasks:
    - name: Survey the hosts
      ansible.builtin.import_role:
        name: helenus
        tasks_from: survey

# One host goes first, so that a package or a setting with which nodes cannot start reaches no other host.
- name: Update the files of the members
  hosts: helenus:&helenus_configured
  become: true
  gather_facts: false
  serial: [1, 100%]
  any_errors_fatal: true
  tasks:
    - name: Update the package and the settings
      ansible.builtin.import_role:
        name: helenus
        tasks_from: update

- name: Start the members, and add the new hosts
  hosts: helenus
  become: true
  gather_facts: false
  tasks:
    - name: Bring every node into service
      ansible.builtin.import_role:
        name: helenus
        tasks_from: serve

# A node that an earlier run has left leased goes first, because its fellow replicas would wait for that lease.
- name: Restart the nodes that have changed
  hosts: helenus_leased:helenus_outdated
  become: true
  gather_facts: false
  serial: 1
  any_errors_fatal: true
  tasks:
    - name: Restart under a maintenance lease
      ansible.builtin.import_role:
        name: helenus
        tasks_from: restart

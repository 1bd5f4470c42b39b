---
# A role cannot choose how many hosts run it at once, and its steps need different numbers.
- name: Refuse to run outside the playbook
  ansible.builtin.fail:
    msg: The role helenus runs in several plays. Run cloud/ansible/site.yml, or include that with import_playbook.

---
# Installing a package neither starts nor restarts the node.

- name: Create the directory for the package
  ansible.builtin.file:
    path: "{{ helenus_package_copy | dirname }}"
    state: directory
    mode: "0755"

- name: Copy the package
  ansible.builtin.copy:
    src: "{{ helenus_package }}"
    dest: "{{ helenus_package_copy }}"
    mode: "0644"
  when: not helenus_package_is_url

- name: Download the package without logging its URL, which may have credentials
  when: helenus_package_is_url
  block:
    - name: Download the package
      ansible.builtin.get_url:
        url: "{{ helenus_package }}"
        checksum: "{{ helenus_package_checksum }}"
        dest: "{{ helenus_package_copy }}"
        mode: "0644"
      register: helenus_download
      no_log: true
  rescue:
    - name: Report the failed download
      ansible.builtin.fail:
        msg: >-
          Cannot download helenus_package: {{ helenus_download.msg | replace(helenus_package, 'the URL') }}
          Check the URL and helenus_package_checksum.

- name: Check the copy on the host, whatever its source
  when: helenus_package_checksum | length > 0
  block:
    - name: Compute the checksum of the package
      ansible.builtin.stat:
        path: "{{ helenus_package_copy }}"
        checksum_algorithm: sha256
      register: helenus_copied

    - name: Require the expected checksum
      ansible.builtin.assert:
        that: helenus_package_checksum == 'sha256:' ~ helenus_copied.stat.checksum
        fail_msg: >-
          helenus_package has the checksum sha256:{{ helenus_copied.stat.checksum }}.
          Check the file and helenus_package_checksum.
        quiet: true

- name: Install the package
  ansible.builtin.script:
    cmd: install-package {{ helenus_package_copy }}
  register: helenus_install
  changed_when: "'The package has changed.' in helenus_install.stdout"

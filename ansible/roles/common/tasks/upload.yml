- name: Copy the package
  when: longspan_package != ''
  ansible.builtin.copy:
    src: "{{ longspan_host_package | realpath }}"
    dest: /var/cache/longspan.deb
    mode: "0644"

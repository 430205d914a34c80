- name: Install the database's CA
  when: longspan_database_ca != ''
  ansible.builtin.copy:
    src: "{{ longspan_database_ca | realpath }}"
    dest: "{{ longspan_database_ca_path }}"
    mode: "0644"

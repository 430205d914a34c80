# Sets longspan_database.

- name: Ask the leader for its database
  ansible.builtin.command: longspan -o json database show
  delegate_to: "{{ longspan_leader }}"
  run_once: true
  changed_when: false
  check_mode: false
  register: longspan_database_shown

# Sets longspan_database.

- name: Ask the leader for its database
  ansible.builtin.command: longspan -o json database show
  delegate_to: "{{ longspan_leader }}"
  run_once: true
  changed_when: false
  check_mode: false
  # Releases before 0.3.0 do not have the command.
  failed_when: longspan_database_shown.rc != 0 and 'unrecognized subcommand' not in longspan_database_shown.stderr
  register: longspan_database_shown

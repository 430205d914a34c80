# For a play over the controllers, after `leader`. It never uses --force, which could abandon or expose a history.

- name: Install the CA
  ansible.builtin.import_tasks: ca.yml

- name: Set the database
  when: not ansible_check_mode
  run_once: true
  block:
    - name: Read the setting
      ansible.builtin.import_tasks: show.yml

    - name: Remember when it was changed
      ansible.builtin.set_fact:
        longspan_database_changed_ms: "{{ longspan_database.changed_ms | default(0) }}"

    - name: Send the setting
      ansible.builtin.command:
        argv: "{{ 'longspan database set --url-file - --reason Ansible'.split() + longspan_database_options }}"
        stdin: "{{ longspan_database_url }}"
      delegate_to: "{{ longspan_leader }}"
      changed_when: false
      failed_when: false
      no_log: true
      register: longspan_database_set

    - name: Read the new setting
      ansible.builtin.import_tasks: show.yml

    # The task with the secret shows no error.
    - name: Check the setting
      ansible.builtin.assert:
        that: longspan_database_set.rc == 0
        fail_msg: "longspan_database_url: {{ longspan_database_set.stderr }}"
        quiet: true
      changed_when: longspan_database.changed_ms | default(0) | int != longspan_database_changed_ms | int

# Restores etcd from the file longspan_backup, and the controllers if none is left. Live classes continue. Nodes report the
# state they hold that is newer than the backup. Then it restores the history, if the database has none. `--tags database`
# does only that.

- name: Validate the inventory
  ansible.builtin.import_playbook: check.yml
  tags: always
  vars:
    longspan_needed: [longspan_backup_password, longspan_backup]

- name: Prepare the hosts
  hosts: etcd:controller
  become: true
  gather_facts: false
  roles:
    - backbone
    - common

- name: Restore etcd
  hosts: etcd
  become: true
  gather_facts: false
  roles:
    - backbone
  tasks:
    - name: Restore the member
      ansible.builtin.import_role:
        name: etcd
        tasks_from: restore

- name: Restore the controller secrets
  hosts: controller[0]
  become: true
  gather_facts: false
  roles:
    - backbone
  tasks:
    - name: Restore the secrets if no controller is left
      ansible.builtin.import_role:
        name: controller
        tasks_from: restore

- name: Run the controllers
  hosts: controller
  become: true
  gather_facts: false
  serial: [1, "100%"]
  roles:
    - backbone
    - controller
  post_tasks:
    - name: Wait for a leader
      ansible.builtin.import_role:
        name: backbone
        tasks_from: leader

- name: Restore the history
  hosts: controller
  become: true
  gather_facts: false
  roles:
    - backbone
  tags: database
  tasks:
    - name: Check whether the backup has a history
      ansible.builtin.set_fact:
        longspan_has_history: "{{ longspan_saved.history | default({}) | length > 0 }}"
      run_once: true

    - name: Restore the database
      when: longspan_has_history | bool
      block:
        - name: Check that the database is known
          ansible.builtin.assert:
            that: longspan_database_url != ''
            fail_msg: The backup has a history. Set longspan_database_url, and run this playbook again with `--tags database`.
            quiet: true
          run_once: true

        - name: Find the leader
          ansible.builtin.import_role:
            name: backbone
            tasks_from: leader

        - name: Restore the tables
          ansible.builtin.include_role:
            name: database
            tasks_from: restore

        - name: Use the database
          ansible.builtin.include_role:
            name: database

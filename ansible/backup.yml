# Backs up the store and the controller secrets to one encrypted file on the control node. `ansible-vault view` decrypts it
# with longspan_backup_password. The history in a database becomes a second file, whose key is in the first.

- name: Validate the inventory and the hosts
  ansible.builtin.import_playbook: check.yml
  vars:
    longspan_needed: [longspan_backup_password]

- name: Back up the backbone
  hosts: controller
  become: true
  gather_facts: false
  roles:
    - backbone
  tasks:
    - name: Find the leader
      ansible.builtin.import_role:
        name: backbone
        tasks_from: leader

    - name: Find the database
      ansible.builtin.import_role:
        name: database
        tasks_from: show

    - name: Refuse to leave out the history
      ansible.builtin.assert:
        that: longspan_database.state | default('none') == 'none' or longspan_database_url != ''
        fail_msg: The history is in {{ longspan_database.url | default('') }}. Set longspan_database_url to back it up.
        quiet: true
      run_once: true

    - name: Save the store, the secrets and the history
      ansible.builtin.import_role:
        name: backbone
        tasks_from: backup

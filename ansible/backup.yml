# Backs up the store and the controller secrets to one encrypted file on the control node. `ansible-vault view` decrypts it
# with longspan_backup_password.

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

    - name: Save the store and the secrets
      ansible.builtin.import_role:
        name: backbone
        tasks_from: backup

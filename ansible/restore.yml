# Restores etcd from the file longspan_backup, and the controllers if none is left. Live classes continue. Nodes report the
# state they hold that is newer than the backup.

- name: Validate the inventory
  ansible.builtin.import_playbook: check.yml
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

# Every playbook imports this first, so that an invalid inventory fails before anything is changed.

- name: Validate the inventory
  hosts: etcd:controller:relay:edge:monitoring
  gather_facts: false
  any_errors_fatal: true
  roles:
    - backbone
  tasks:
    - name: Validate the host and its variables
      ansible.builtin.import_role:
        name: backbone
        tasks_from: check

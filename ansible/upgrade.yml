# Rolling upgrade of all hosts to longspan_package, without interrupting classes. Stops at the first node that does not become
# ready; the next run continues from there.

- name: Validate the inventory and the hosts
  ansible.builtin.import_playbook: check.yml

- name: Upgrade controllers
  hosts: controller
  become: true
  gather_facts: false
  serial: 1
  max_fail_percentage: 0
  roles:
    - backbone
  tasks:
    - name: Upgrade the host
      ansible.builtin.import_role:
        name: backbone
        tasks_from: upgrade

- name: Upgrade relays
  hosts: relay
  become: true
  gather_facts: false
  serial: 1
  max_fail_percentage: 0
  roles:
    - backbone
  tasks:
    - name: Upgrade the host
      ansible.builtin.import_role:
        name: backbone
        tasks_from: upgrade

- name: Upgrade edges
  hosts: edge
  become: true
  gather_facts: false
  serial: 1
  max_fail_percentage: 0
  roles:
    - backbone
  tasks:
    - name: Upgrade the host
      ansible.builtin.import_role:
        name: backbone
        tasks_from: upgrade

- name: Upgrade the alerts and the dashboard
  hosts: monitoring
  become: true
  gather_facts: false
  serial: 1
  max_fail_percentage: 0
  roles:
    - backbone
  tasks:
    - name: Upgrade the host
      ansible.builtin.import_role:
        name: backbone
        tasks_from: upgrade

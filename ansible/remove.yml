# Removes the hosts that match longspan_remove, a pattern such as `edge-sg` or `sg`: drains each node, stops its service and
# deletes its files. longspan_purge=true also purges the package. Delete the hosts from the inventory afterwards.
# An edge that has the only copy of a recording or of slides, and a node that a running class depends on,
# need longspan_force=true.

- name: Validate the inventory and the hosts
  ansible.builtin.import_playbook: check.yml
  vars:
    longspan_needed: [longspan_remove]

- name: Check that no recording would be lost
  hosts: "{{ longspan_remove }}:&edge"
  become: true
  gather_facts: false
  any_errors_fatal: true
  roles:
    - backbone
  tasks:
    - name: Find the leader
      ansible.builtin.import_role:
        name: backbone
        tasks_from: leader

    - name: Check the edge's recordings
      ansible.builtin.import_role:
        name: backbone
        tasks_from: recordings

- name: Remove edges
  hosts: "{{ longspan_remove }}:&edge"
  become: true
  gather_facts: false
  serial: 1
  max_fail_percentage: 0
  roles:
    - backbone
  tasks:
    - name: Remove the edge
      ansible.builtin.import_role:
        name: backbone
        tasks_from: remove
      vars:
        longspan_role: edge

- name: Remove relays
  hosts: "{{ longspan_remove }}:&relay"
  become: true
  gather_facts: false
  serial: 1
  max_fail_percentage: 0
  roles:
    - backbone
  tasks:
    - name: Remove the relay
      ansible.builtin.import_role:
        name: backbone
        tasks_from: remove
      vars:
        longspan_role: relay

- name: Remove controllers
  hosts: "{{ longspan_remove }}:&controller"
  become: true
  gather_facts: false
  serial: 1
  max_fail_percentage: 0
  roles:
    - backbone
  tasks:
    - name: Remove the controller
      ansible.builtin.import_role:
        name: backbone
        tasks_from: remove
      vars:
        longspan_role: controller

- name: Remove etcd members
  hosts: "{{ longspan_remove }}:&etcd"
  become: true
  gather_facts: false
  serial: 1
  max_fail_percentage: 0
  roles:
    - backbone
  tasks:
    - name: Remove the member
      ansible.builtin.import_role:
        name: etcd
        tasks_from: remove

- name: Purge the package
  hosts: "{{ longspan_remove }}"
  become: true
  gather_facts: false
  roles:
    - backbone
  tasks:
    - name: Purge the package
      when: longspan_purge | bool
      ansible.builtin.apt:
        name: longspan
        state: absent
        purge: true

    - name: Stop the firewall
      when: longspan_purge | bool
      ansible.builtin.systemd:
        name: longspan-firewall
        state: stopped
        enabled: false

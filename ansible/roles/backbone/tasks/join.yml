# Makes the configuration of a new node: the first controller of a new backbone makes that, too, and all others join. So
# does one that takes the place of a first controller that was lost.

- name: Find the leader
  ansible.builtin.import_tasks: leader.yml

- name: Initialize the backbone
  when: founds
  ansible.builtin.include_tasks: init.yml
  vars: &founds
    founds: "{{ longspan_leader == '' and longspan_role == 'controller' and inventory_hostname == groups['controller'][0] }}"

- name: Enroll the node
  when: not founds
  ansible.builtin.include_tasks: enrol.yml
  vars: *founds

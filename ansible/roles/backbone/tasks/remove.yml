# Takes the node with the role `longspan_role` on this machine out of the backbone.

- name: Read the node's configuration
  ansible.builtin.shell: |
    test -e {{ longspan_config }} || exit 0
    set -a && . /etc/default/longspan-{{ longspan_role }} && exec longspan -o json config show {{ longspan_config }}
  changed_when: false
  check_mode: false
  # A machine that is gone is only taken off the list.
  ignore_unreachable: true
  register: longspan_shown

- name: Find the leader
  ansible.builtin.import_tasks: leader.yml

# It ends with an error while somebody still publishes there, or if it would stop a class. Run this again later.
- name: Drain the node
  when: longspan_shown.stdout | default('') != '' and longspan_role != 'controller'
  ansible.builtin.command:
    argv: >-
      {{ ['longspan', 'node', 'drain', longspan_values['node.id'], '--reason', 'remove.yml']
         + (['--force'] if longspan_force | bool else []) }}
  delegate_to: "{{ longspan_leader }}"
  changed_when: true

- name: Check that it has recorded nothing meanwhile
  when: longspan_role == 'edge'
  ansible.builtin.include_tasks: recordings.yml

- name: Stop the service
  when: longspan_shown.unreachable is not defined
  ansible.builtin.systemd:
    name: "longspan-{{ longspan_role }}"
    state: stopped
    enabled: false

- name: Find the new leader
  when: longspan_role == 'controller'
  ansible.builtin.include_tasks: leader.yml

- name: Deregister the node
  when: longspan_shown.stdout | default('-') != ''
  ansible.builtin.command:
    argv: "{{ ['longspan', 'node', 'rm', id, '--reason', 'remove.yml'] + (['--force'] if longspan_force | bool else []) }}"
  vars:
    id: >-
      {{ longspan_name if longspan_shown.unreachable is defined else
         longspan_values['controller.id' if longspan_role == 'controller' else 'node.id'] }}
  delegate_to: "{{ longspan_leader }}"
  register: longspan_freed
  changed_when: longspan_freed.rc == 0
  failed_when: longspan_freed.rc not in [0, 3]

- name: Remove the node's files
  when: longspan_shown.unreachable is not defined
  ansible.builtin.file:
    path: "{{ longspan_config | dirname }}"
    state: absent

# Afterwards `longspan_member` is one that works, or empty.

- name: Find a healthy etcd member
  ansible.builtin.command: etcdctl endpoint health
  environment: "{{ longspan_etcdctl }}"
  loop: "{{ groups['etcd'] | default([]) }}"
  delegate_to: "{{ item }}"
  run_once: true
  changed_when: false
  failed_when: false
  check_mode: false
  ignore_unreachable: true
  register: longspan_members

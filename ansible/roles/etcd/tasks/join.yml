# Adds this machine to a cluster that works. For a play with `serial: 1`. One with the same name or address was lost.

- name: Find a healthy etcd member
  ansible.builtin.import_tasks: members.yml

- name: Register the member with the cluster
  ansible.builtin.shell: |
    set -o pipefail
    lost=$(etcdctl member list | awk -F ', ' '$3 == "{{ inventory_hostname }}" || $4 == "{{ url }}" { print $1 }') || exit
    if [ "$lost" ]; then etcdctl member remove "$lost" >&2 || exit; fi
    etcdctl member add {{ inventory_hostname }} --peer-urls {{ url }} | grep ^ETCD_
  args:
    executable: /bin/bash
  environment: "{{ longspan_etcdctl }}"
  vars:
    url: "https://{{ longspan_machine.in_url }}:2380"
  delegate_to: "{{ longspan_member }}"
  changed_when: true
  register: longspan_added

- name: Start etcd
  ansible.builtin.import_tasks: start.yml
  vars:
    longspan_first_members: "{{ longspan_added.stdout }}"

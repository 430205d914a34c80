- name: Find a healthy etcd member
  ansible.builtin.import_tasks: members.yml

# A member that leads hands over. Its certificate authority stays: the backup has it, too.
- name: Remove the member from the cluster
  ansible.builtin.shell: |
    set -o pipefail
    id=$(etcdctl member list | awk -F ', ' '$3 == "{{ inventory_hostname }}" { print $1 }') || exit
    if [ "$id" ]; then etcdctl member remove "$id"; fi
  args:
    executable: /bin/bash
  environment: "{{ longspan_etcdctl }}"
  delegate_to: "{{ longspan_others | first }}"
  register: longspan_removed
  changed_when: longspan_removed.stdout != ''

- name: Stop etcd
  ansible.builtin.systemd:
    name: etcd
    state: stopped
    enabled: false
  ignore_unreachable: true

- name: Remove the data
  ansible.builtin.file:
    path: /var/lib/etcd/default
    state: absent
  ignore_unreachable: true

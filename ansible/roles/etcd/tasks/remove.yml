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

- name: Stop the daily snapshots
  ansible.builtin.systemd:
    name: longspan-etcd-snapshot.timer
    state: stopped
    enabled: false
  register: longspan_timer
  # An earlier release of the playbooks has installed none.
  failed_when: longspan_timer is failed and 'Could not find' not in longspan_timer.msg
  ignore_unreachable: true

- name: Remove the data
  ansible.builtin.file:
    path: "{{ item }}"
    state: absent
  loop: [/var/lib/etcd/default, /var/lib/longspan-etcd-snapshots]
  ignore_unreachable: true

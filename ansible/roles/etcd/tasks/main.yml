# Members talk to each other and to the controllers with certificates of an authority that lives on the first member.

- name: Install etcd
  when: "'etcd-server' not in longspan_installed or 'etcd-client' not in longspan_installed"
  ansible.builtin.apt:
    name: [etcd-server, etcd-client]
    # It would start as a cluster of its own.
    policy_rc_d: 101

- name: Check for existing member data
  ansible.builtin.stat:
    path: /var/lib/etcd/default/member
  register: longspan_data

- name: Check for an existing cluster
  when: ansible_play_hosts | map('extract', hostvars, 'longspan_data') | rejectattr('stat.exists') | list != []
  ansible.builtin.import_tasks: members.yml

- name: Restore the etcd CA
  when: longspan_backup != ''
  ansible.builtin.import_tasks: authority.yml

- name: Issue a member certificate
  ansible.builtin.import_tasks: certificate.yml
  vars:
    longspan_pem_folder: /etc/etcd/pem
    longspan_pem_owner: etcd

- name: Write the configuration
  ansible.builtin.template:
    src: etcd.j2
    dest: /etc/default/etcd
    mode: "0644"
  notify: Restart etcd

- name: Schedule the member to join the cluster
  when: longspan_starts and not longspan_data.stat.exists and longspan_member != ''
  ansible.builtin.group_by:
    key: longspan_etcd_joins

# All at once: the members of a new cluster wait for each other.
- name: Start a new cluster
  when: longspan_starts and not longspan_data.stat.exists and longspan_member == ''
  ansible.builtin.include_tasks: start.yml
  vars:
    longspan_first_members: "{{ longspan_new_cluster }}"

- name: Start etcd
  when: longspan_starts and longspan_data.stat.exists
  ansible.builtin.systemd:
    name: etcd
    enabled: true
    state: started

- name: Schedule daily snapshots
  ansible.builtin.import_tasks: snapshots.yml

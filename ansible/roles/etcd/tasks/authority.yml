- name: Restore the etcd CA
  ansible.builtin.shell:
    cmd: install -d -m 700 /etc/etcd/authority && base64 -d | tar -C /etc/etcd/authority -xz
    stdin: "{{ longspan_saved.authority }}"
    creates: /etc/etcd/authority/ca.key
  delegate_to: "{{ groups['etcd'][0] }}"
  run_once: true
  no_log: true

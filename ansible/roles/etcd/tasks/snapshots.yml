# Each member keeps its own, so they last as long as any member's disk does.

- name: Write the units for daily snapshots
  ansible.builtin.template:
    src: "{{ item }}.j2"
    dest: /etc/systemd/system/{{ item }}
    mode: "0644"
  loop: [longspan-etcd-snapshot.service, longspan-etcd-snapshot.timer]

- name: Start the timer for daily snapshots
  when: longspan_starts
  ansible.builtin.systemd:
    name: longspan-etcd-snapshot.timer
    daemon_reload: true
    enabled: true
    state: started

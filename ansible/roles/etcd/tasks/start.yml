# Starts a member that has no data yet. Who the other members are is told once, and not kept: it changes with time.

- name: Start etcd with the initial cluster configuration
  ansible.builtin.shell:
    cmd: |
      folder=/run/systemd/system/etcd.service.d
      mkdir -p $folder && cat >/run/etcd-members && printf '[Service]\nEnvironmentFile=/run/etcd-members\n' >$folder/first.conf
      systemctl daemon-reload && systemctl enable --now etcd
      started=$?
      rm -r $folder /run/etcd-members && systemctl daemon-reload
      exit $started
    stdin: "{{ longspan_first_members }}"
  changed_when: true

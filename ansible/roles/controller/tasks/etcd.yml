- name: Issue an etcd client certificate
  ansible.builtin.include_role:
    name: etcd
    tasks_from: certificate
  vars:
    longspan_pem_folder: /var/lib/longspan/controller
    longspan_pem_owner: longspan

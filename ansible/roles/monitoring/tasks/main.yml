# Prometheus and Alertmanager listen on loopback: operators come through a tunnel.

- name: Install Prometheus and Alertmanager
  when: missing | length > 0
  ansible.builtin.apt:
    name: "{{ missing }}"
    install_recommends: false
    # Prometheus would start on port 9090, which a node may want.
    policy_rc_d: 101
  vars:
    missing: "{{ ['prometheus', 'prometheus-alertmanager', longspan_grafana_package] | select | difference(longspan_installed) }}"

- name: Write the configuration
  ansible.builtin.template:
    src: "{{ item.name }}.j2"
    dest: "{{ item.folder }}/{{ item.name }}"
    owner: root
    group: prometheus
    mode: "0640"
  loop:
    - {folder: /etc/prometheus, name: prometheus.yml}
    - {folder: /etc/prometheus, name: alertmanager.yml}
    - {folder: /etc/default, name: prometheus}
    - {folder: /etc/default, name: prometheus-alertmanager}
  loop_control:
    label: "{{ item.name }}"
  notify: Restart Prometheus and Alertmanager

- name: Start Prometheus and Alertmanager
  when: longspan_starts
  ansible.builtin.systemd:
    name: "{{ item }}"
    enabled: true
    state: started
  loop: [prometheus, prometheus-alertmanager]

- name: Check whether Grafana is installed
  ansible.builtin.stat:
    path: /etc/grafana/provisioning
  register: longspan_grafana

- name: Provision the Grafana dashboard
  when: longspan_grafana.stat.exists
  ansible.builtin.template:
    src: "grafana-{{ item }}.yml.j2"
    dest: "/etc/grafana/provisioning/{{ item }}/longspan.yml"
    mode: "0644"
  loop: [datasources, dashboards]
  notify: Restart Grafana

# The namespaces use the command `presage` of this computer.
- name: Create the network
  ansible.builtin.shell: |
    set -e
    if ip link show presage; then exit; fi
    ip link add presage up type bridge
    ip address add 192.0.2.1/24 dev presage
  register: bridge
  changed_when: bridge.stdout == ''
  delegate_to: localhost
  run_once: true

- name: Create the namespace
  ansible.builtin.shell:
    cmd: |
      set -e
      name=presage-{{ inventory_hostname }}
      ip netns add $name
      ip link add $name up master presage type veth peer name eth0 netns $name
      ip -netns $name address add {{ presage_address }}/24 dev eth0
      ip -netns $name link set eth0 up
      ip -netns $name link set lo up
    creates: /run/netns/presage-{{ inventory_hostname }}
  delegate_to: localhost

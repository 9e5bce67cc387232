ansible_connection: local
ansible_become: false
ansible_pipelining: true
# Runs each task in the namespace of its PoP.
ansible_python_interpreter: /usr/bin/env ip netns exec presage-{{ inventory_hostname }} {{ ansible_playbook_python }}

presage_platform: lab
presage_user: root
presage_dir: "{{ inventory_dir }}/pops/{{ inventory_hostname }}"
presage_data_dir: "{{ presage_dir }}/data"
presage_storage: 1GiB

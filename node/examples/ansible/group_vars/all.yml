presage_cluster: cdn

# On your computer. Back up the operator's directory, and keep it out of git.
presage_operator: "{{ playbook_dir }}/operator"
presage_charter: "{{ playbook_dir }}/charter.toml"
presage_package: "{{ playbook_dir }}/presage.tar.gz"

# On the PoPs. The platform is the folder with the tasks that install and start Presage.
presage_platform: systemd
presage_user: presage
presage_dir: /etc/presage
presage_data_dir: /var/lib/presage
presage_storage: 16GiB
presage_bootstrap: "{{ groups.pops[:3] | map('extract', hostvars, 'presage_address') | list }}"

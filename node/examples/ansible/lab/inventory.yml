# Three PoPs in network namespaces of this computer, which they reach as 192.0.2.1. As root:
#
#   ansible-playbook --inventory lab/inventory.yml playbook.yml
#   ansible-playbook --inventory lab/inventory.yml lab/remove.yml
pops:
  hosts:
    fra1: { presage_region: eu, presage_address: 192.0.2.10 }
    nyc1: { presage_region: us, presage_address: 192.0.2.11 }
    sin1: { presage_region: asia, presage_address: 192.0.2.12 }

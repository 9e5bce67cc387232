# Machines with SSH, Python and systemd. Behind NAT, also set presage_local_address.
pops:
  vars:
    ansible_host: "{{ presage_address }}"
  hosts:
    fra1: { presage_region: eu, presage_address: 192.0.2.10 }
    nyc1: { presage_region: us, presage_address: 198.51.100.7 }
    sin1: { presage_region: asia, presage_address: 203.0.113.5 }

#!/usr/bin/env bash
# DNS-01 hook (RFC 8555 §8.4) for dehydrated and certbot, using Presage's DNS server. Records expire after ten minutes,
# so there is nothing to clean up. --wait is needed because the certificate authority may query any PoP.
#
#   dehydrated --cron --challenge dns-01 --hook node/examples/acme/hook.sh --domain www.example.net
#   certbot certonly --manual --preferred-challenges dns --manual-auth-hook node/examples/acme/hook.sh -d www.example.net
#
# For a domain outside Presage's zones, the first run fails and prints the CNAME record to add.
# PRESAGE is the command to run (default: presage). PRESAGE_DATA_DIR selects the daemon.
set -euo pipefail

set_record() {
  # Unquoted, because the command may consist of several words. A value may start with a hyphen.
  ${PRESAGE:-presage} dns set --ttl 600 --wait -- "_acme-challenge.$1" TXT "$2"
}

if [[ -n ${CERTBOT_DOMAIN:-} ]]; then
  set_record "$CERTBOT_DOMAIN" "$CERTBOT_VALIDATION"
elif [[ ${1:-} == deploy_challenge ]]; then
  shift
  # Each challenge has a name, a file and a value. With HOOK_CHAIN, one call passes several challenges.
  while (($# >= 3)); do
    set_record "$1" "$3"
    shift 3
  done
fi

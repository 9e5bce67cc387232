#!/bin/sh
# Creates or updates the PoPs of presage.yaml, and applies charter.toml. A second run changes nothing.
# Arguments go to `presage apply`. Back up the directory `operator`, and keep it out of git.
set -eu
cd "$(dirname "$0")"
replicas=$(sed -n 's/^  replicas: //p' presage.yaml)

# Without this check, a computer that lacks the directory would replace the tokens by those of a new cluster.
secret=$(kubectl get secret presage-tokens --ignore-not-found --output name)
if [ -n "$secret" ] && [ ! -d operator ]; then
  echo "The PoPs exist, but $PWD/operator does not. Restore it, or see \`presage keys recover --help\`." >&2
  exit 1
fi

presage keys cluster --name cdn --dir operator
# Later charters go through `presage apply`, so that no token carries one that has failed its canary.
[ -f operator/charter.pem ] || presage keys charter charter.toml --dir operator
presage keys invite $(seq -f presage-%g 0 $((replicas - 1))) --http 8080 --dns 0 --dir operator \
  --bootstrap presage-0.presage-peers,presage-1.presage-peers

kubectl create secret generic presage-tokens --from-file operator/tokens --dry-run=client --output yaml |
  kubectl apply --server-side --filename -
kubectl apply --filename presage.yaml
kubectl rollout status statefulset/presage --timeout 15m

# One pod passes the calls on to the others.
forwarding=$(mktemp)
kubectl port-forward presage-0 :7400 > "$forwarding" &
tunnel=$!
trap 'rm "$forwarding"; kill $tunnel || true' EXIT
until via=$(grep -o '127\.0\.0\.1:[0-9]*' "$forwarding"); do
  kill -0 $tunnel
  sleep 1
done
presage apply charter.toml --dir operator --via "$via" "$@"

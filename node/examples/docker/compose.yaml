# Three PoPs and an origin on one machine. Build the image as the Dockerfile describes, then run in this directory:
#
#   docker compose up --detach
#   curl --include http://127.0.0.1:8081/hello
#   docker compose exec fra1 presage peers
x-container: &container
  image: presage
  init: true
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

# At its first start, a PoP waits for its token and joins. Its key stays in its own volume.
x-pop: &pop
  <<: *container
  restart: unless-stopped
  stop_grace_period: 60s
  entrypoint:
    - sh
    - -ec
    - |
      if [ ! -f presage.toml ]; then
        until [ -s "/tokens/$$NAME" ]; do sleep 1; done
        presage join - --name "$$NAME" --region "$$REGION" --http 8080 --dns 5353 < "/tokens/$$NAME"
      fi
      exec presage start --config presage.toml

services:
  fra1:
    <<: *pop
    environment: { NAME: fra1, REGION: eu }
    ports: ["127.0.0.1:8081:8080"]
    volumes: ["fra1:/var/lib/presage", "tokens:/tokens:ro"]
  nyc1:
    <<: *pop
    environment: { NAME: nyc1, REGION: us }
    ports: ["127.0.0.1:8082:8080"]
    volumes: ["nyc1:/var/lib/presage", "tokens:/tokens:ro"]
  sin1:
    <<: *pop
    environment: { NAME: sin1, REGION: asia }
    ports: ["127.0.0.1:8083:8080"]
    volumes: ["sin1:/var/lib/presage", "tokens:/tokens:ro"]

  # Creates the cluster, approves the PoPs, and exits. Only this container has the operator's key.
  operator:
    <<: *container
    user: root # New volumes belong to root.
    working_dir: /operator
    volumes: ["operator:/operator", "tokens:/tokens", "./charter.toml:/charter.toml:ro"]
    entrypoint:
      - sh
      - -ec
      - |
        if [ -f founders.pem ]; then exit; fi
        if [ ! -s /tokens/sin1 ]; then
          presage keys cluster --name example
          presage keys charter /charter.toml
          for name in fra1 nyc1 sin1; do presage keys invite --bootstrap /dns4/fra1/tcp/7400 > "/tokens/$$name"; done
        fi
        presage keys approve fra1 nyc1 sin1 --timeout 5m

  origin:
    <<: *container
    healthcheck: { disable: true }
    entrypoint:
      - node
      - --eval
      - |
        require('node:http').createServer((request, response) => {
          response.setHeader('Cache-Control', 'max-age=3600').end('The origin was asked for ' + request.url + '\n');
        }).listen(9000);

volumes:
  fra1:
  nyc1:
  sin1:
  operator:
  tokens:

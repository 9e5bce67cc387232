# In the directory of the source code:
#
#   npm pack
#   docker build --file node/examples/docker/Dockerfile --tag presage .
ARG NODE_IMAGE=docker.io/library/node:26-slim
FROM ${NODE_IMAGE}

COPY presage-*.tgz /tmp/presage.tgz
# Native dependencies come prebuilt, so no install script has to run.
RUN npm install --global --ignore-scripts --no-audit --no-fund /tmp/presage.tgz \
 && rm -rf /tmp/presage.tgz /root/.npm \
 && install -d -o 1000 -g 1000 -m 700 /var/lib/presage

ENV PRESAGE_DATA_DIR=/var/lib/presage/data \
    PRESAGE_HTTP_LISTEN=0.0.0.0:8080 \
    PRESAGE_DNS_LISTEN=0.0.0.0:5353
USER 1000:1000
WORKDIR /var/lib/presage
VOLUME /var/lib/presage
EXPOSE 8080 5353 5353/udp 7400 7401
HEALTHCHECK --start-period=30s CMD ["presage", "status"]
ENTRYPOINT ["presage"]
CMD ["start"]

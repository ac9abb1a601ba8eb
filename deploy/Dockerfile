# Build from the repository root: docker build -f deploy/Dockerfile -t holdfast:1.0.0-rc.4 .
FROM node:22-bookworm-slim AS build
WORKDIR /build
COPY . ./
RUN npm ci --ignore-scripts --no-audit --no-fund
# Pack the library and its CLI, the etcd-compatible server, and the witnesses.
RUN npm run pack --silent
# prom-client is the optional peer dependency that `--metrics` needs.
RUN npm install --global --prefix /opt/holdfast --ignore-scripts ./holdfast-*.tgz prom-client@15

FROM node:22-bookworm-slim
COPY --from=build /opt/holdfast /opt/holdfast
RUN install -d -o 1000 -g 1000 /var/lib/holdfast
ENV PATH=/opt/holdfast/bin:$PATH
ENV HOLDFAST_STORE=/var/lib/holdfast/store
ENV HOLDFAST_LISTEN=0.0.0.0:2379
ENV HOLDFAST_METRICS_LISTEN=0.0.0.0:9090
ENV HOLDFAST_CERT=/etc/holdfast/server/tls.crt
ENV HOLDFAST_KEY=/etc/holdfast/server/tls.key
ENV HOLDFAST_CLIENT_CA=/etc/holdfast/server/ca.crt
# Use a numeric ID, because Kubernetes can't verify that a named user isn't root.
USER 1000:1000
VOLUME /var/lib/holdfast
EXPOSE 2379 9090
HEALTHCHECK CMD node -e "fetch('http://127.0.0.1:9090/readyz').then(({ ok }) => process.exit(ok ? 0 : 1))"
ENTRYPOINT ["holdfast"]
CMD ["server", "run"]

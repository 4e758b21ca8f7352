# A build stage and a runtime stage. BuildKit is not required.
ARG NODE_IMAGE=node:24-bookworm-slim

FROM ${NODE_IMAGE} AS build
WORKDIR /app
# Set this to use a registry other than npm's default.
ARG NPM_REGISTRY=
COPY package.json package-lock.json ./
# Skip scripts: `prepare` needs the source, which is not copied yet, and dependencies ship prebuilt binaries.
RUN npm ci --ignore-scripts --no-audit --no-fund ${NPM_REGISTRY:+--registry="$NPM_REGISTRY"}
COPY tsconfig.json tsconfig.build.json buf.yaml ./
COPY proto ./proto
COPY proto-internal ./proto-internal
COPY src ./src
COPY scripts ./scripts
RUN npm run build && npm prune --omit=dev --ignore-scripts --no-audit --no-fund

FROM ${NODE_IMAGE}
ENV NODE_ENV=production PORT=8080 DATA_DIR=/data UV_THREADPOOL_SIZE=16
WORKDIR /app
COPY --from=build /app/package.json ./
COPY --from=build /app/node_modules ./node_modules
COPY --from=build /app/dist ./dist
# A new volume inherits the owner of this directory.
RUN ln -s /app/dist/main.js /usr/local/bin/roundhouse && mkdir /data && chown node:node /data
USER node
VOLUME /data
EXPOSE 8080
# The exec form lets Docker kill a check that times out. Under a shell, the check would survive and become a zombie.
HEALTHCHECK --interval=10s --timeout=15s --start-period=30s --retries=3 \
  CMD ["node", "/app/dist/health-check.js"]
# The exec form delivers SIGTERM to Node.js. A node stops within 8 s, before Docker's 10 s limit.
ENTRYPOINT ["node", "--max-semi-space-size=64", "/app/dist/main.js"]
CMD ["serve"]

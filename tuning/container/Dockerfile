# Rollcall in a container. From the repository's root:
#   docker build -f tuning/container/Dockerfile -t rollcall .
# docs/operations/containers.md shows how to run it. It works with the default seccomp profile, and faster with seccomp.json.
FROM rust:1.100-bookworm AS build
WORKDIR /src
COPY . .
# The commit for `rollcall --version`, because .git is not copied.
ARG ROLLCALL_COMMIT
RUN tuning/container/files "$(tuning/package/program)" / && \
    tuning/package/contents /image/usr/share/doc/rollcall/rollcall.cdx.json

# The program, what it is linked with and what it is made of: no shell, nothing to keep up to date.
FROM scratch
COPY --from=build /image/ /
COPY --from=build --chown=65532:65532 /data/ /var/lib/
USER 65532:65532
VOLUME /var/lib/rollcall
# Clients reach the ports of a container from outside, so all addresses are listened on. Requests that change something need
# credentials then, which `docker exec` finds in the data directory. A standalone node starts only with
# ROLLCALL__ACCESS__FIRST_PASSWORD, which requires logins, or with ROLLCALL__ACCESS__OPEN, which lists the ports that need none.
# For a cluster, set ROLLCALL__CLUSTER__META and ROLLCALL__CLUSTER__SECRET or ROLLCALL__CLUSTER__SECRET_FILE, the same on every node.
ENV ROLLCALL__NODE__DATA_DIR=/var/lib/rollcall \
    ROLLCALL__SESSION__LISTEN=0.0.0.0:9600 \
    ROLLCALL__SESSION__HTTP=0.0.0.0:9603 \
    ROLLCALL__META__HTTP=0.0.0.0:9615 \
    ROLLCALL__DATA__HTTP=0.0.0.0:9622 \
    ROLLCALL__NACOS__HTTP=0.0.0.0:8848 \
    ROLLCALL__NACOS__GRPC=0.0.0.0:9848
EXPOSE 9600 9603 9614 9615 9622 8848 9848
# Podman keeps it only with `--format docker`.
HEALTHCHECK --interval=5s --timeout=10s --start-period=60s CMD ["/usr/bin/rollcall", "ready"]
STOPSIGNAL SIGTERM
ENTRYPOINT ["/usr/bin/rollcall"]

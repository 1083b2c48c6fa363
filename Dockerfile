# `docker build -t narad .` builds an image of the broker. docs/operate/install.md says how to run it.
# The build needs BuildKit, the default since Docker 23, or Podman.
FROM rust:1.100-slim-trixie AS build
# `--build-arg PROFILE=quick` builds a slower broker in less time.
ARG PROFILE=dist-fat
WORKDIR /narad
COPY . .
# The caches keep the dependencies for the next build.
RUN --mount=type=cache,target=/usr/local/cargo/registry --mount=type=cache,target=/narad/target \
    cargo build --locked --profile $PROFILE -p narad-server --bin narad \
    && cp target/$PROFILE/narad /usr/local/bin/

FROM debian:trixie-slim
# The authorities that the broker trusts when it connects to a bucket or a collector.
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
COPY --from=build /usr/local/bin/narad /usr/local/bin/
RUN install -d -o 7942 -g 7942 -m 0700 /var/lib/narad
USER 7942:7942
ENV NARAD_DATA_DIR=/var/lib/narad
VOLUME /var/lib/narad
# Logins from outside the container need TLS, or NARAD_SECURITY_ALLOW_CLEARTEXT=true.
EXPOSE 7942
STOPSIGNAL SIGTERM
# A start after a crash can have much to read. A standby is not ready until it takes over: run it with
# `--no-healthcheck` if something restarts unhealthy containers.
HEALTHCHECK --interval=15s --timeout=5s --start-period=10m CMD ["narad", "server", "ready"]
ENTRYPOINT ["narad"]
CMD ["serve"]

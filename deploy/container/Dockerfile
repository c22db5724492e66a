# From the repository's root: docker build -f deploy/container/Dockerfile -t starling:0.9.0 .
FROM rust:1-bookworm AS build
WORKDIR /src
COPY . .
RUN cargo build --locked --profile dist -p starling-cli

# `--build-context package=DIR` replaces this stage with an unpacked tarball, and nothing is compiled.
FROM scratch AS package
COPY --from=build /src/target/dist/starling /bin/starling

FROM debian:bookworm-slim
COPY --from=package /bin/starling /usr/local/bin/starling
# For `--node https://...`. This small ancestor of the Rust image has the bundle, so no package manager is needed.
COPY --from=buildpack-deps:bookworm-curl /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
RUN install -d -o 10001 -g 10001 -m 700 /var/lib/starling
USER 10001:10001
ENV STARLING_DATA_DIR=/var/lib/starling
ENV STARLING_METRICS_LISTEN=0.0.0.0:4712
ENV STARLING_NO_MDNS=true
VOLUME /var/lib/starling
EXPOSE 4710/tcp 4710/udp 4711/tcp 4712/tcp
# The image has no curl.
HEALTHCHECK --interval=5s --start-period=1m CMD ["bash", "-c", "exec 3<>/dev/tcp/127.0.0.1/4712 && printf 'GET /readyz HTTP/1.0\\r\\n\\r\\n' >&3 && grep -q '^HTTP/1.. 200' <&3"]
ENTRYPOINT ["starling"]
CMD ["up"]

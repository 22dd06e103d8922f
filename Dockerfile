# One image with the server and the operator: docker build --tag entangle .
FROM rust:1.100-bookworm AS build
WORKDIR /source
COPY . .
RUN cargo build --locked --profile dist \
    && cargo build --locked --release --manifest-path operator/Cargo.toml

FROM debian:bookworm-slim
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
COPY --from=build /source/target/dist/entangle /source/operator/target/release/entangle-operator /usr/local/bin/
RUN install -d -o 65532 -g 65532 /var/lib/entangle
USER 65532:65532
WORKDIR /var/lib/entangle
ENV ENTANGLE_S3=0.0.0.0:9000
EXPOSE 9000 9600 9700/udp 9700/tcp
ENTRYPOINT ["entangle"]
CMD ["serve"]

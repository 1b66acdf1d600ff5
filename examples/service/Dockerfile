# From the root of the repository: docker build -f examples/service/Dockerfile -t leasehold-service .
FROM rust:1-trixie AS build
WORKDIR /src
COPY . .
RUN --mount=type=cache,target=/usr/local/cargo/registry --mount=type=cache,target=/src/target \
    cargo build --locked --release --example service && cp target/release/examples/service /service

FROM debian:trixie-slim
RUN apt-get update && apt-get install -y --no-install-recommends ca-certificates curl && rm -rf /var/lib/apt/lists/*
COPY --from=build /service /usr/local/bin/leasehold-service
USER 65534:65534
# Without the threshold glibc keeps the memory of large pages that are done with.
ENV HEALTH_ADDRESS=0.0.0.0:8080 MALLOC_MMAP_THRESHOLD_=1048576 MALLOC_TRIM_THRESHOLD_=8388608
EXPOSE 8080
HEALTHCHECK --interval=15s --timeout=3s CMD ["curl", "-fsS", "http://127.0.0.1:8080/health"]
# No shell in between: it would not pass SIGTERM on.
ENTRYPOINT ["leasehold-service"]

# Build from the root of the repository:
#   docker build -f deploy/Dockerfile -t rgroups:0.1.0 .
FROM rust:1.100-bookworm AS build
# Optional cargo features, such as `standard`, `kubernetes` or `full`. DNS discovery and cluster keys need none.
ARG FEATURES=""
WORKDIR /src
COPY . .
RUN cargo build --profile perf --locked -p rgroups-cli --features "$FEATURES"

FROM gcr.io/distroless/cc-debian12:nonroot
COPY --from=build /src/target/perf/rgroups /usr/local/bin/rgroups
# The TCP transport, failure detection (FD_SOCK2) and HTTP.
EXPOSE 7800 7900 7880
ENTRYPOINT ["/usr/local/bin/rgroups"]

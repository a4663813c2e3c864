# Builds and runs Falcon's demo and tests on any x86-64 Linux; see docs/building.md.
ARG BASE=docker.io/library/debian:12
FROM ${BASE}

RUN apt-get update && apt-get install -y --no-install-recommends git make tini
WORKDIR /falcon
COPY . .
RUN cluster/build/prepare typescript addon images

# The daemons outlive the command that starts them, so process 1 has to reap them.
ENTRYPOINT ["tini", "-g", "--"]
CMD ["make", "demo"]

# One image for nodes, workers and the command line. Build it in the root of a clone:
#   docker build --file cluster/image/Dockerfile --tag localhost/raftsched:3.0.0 .
FROM python:3.11-slim-bookworm AS build
WORKDIR /source
COPY pyproject.toml README.md LICENSE .ci/constraints.txt ./
COPY proto proto
COPY src src
RUN python -m venv /opt/raftsched && /opt/raftsched/bin/pip install --no-cache-dir --constraint constraints.txt .

FROM python:3.11-slim-bookworm
# The mount points are created here, because a new Docker volume inherits the owner of its mount point.
RUN useradd --uid 10001 --user-group --no-create-home --home-dir /nonexistent raftsched \
    && install -d -o raftsched -g raftsched -m 0700 /var/lib/raftsched \
        /etc/raftsched/client /etc/raftsched/node /etc/raftsched/worker
COPY --from=build /opt/raftsched /opt/raftsched
# [::] accepts both IPv4 and IPv6, and only IPv4 on a kernel without IPv6.
ENV PATH=/opt/raftsched/bin:$PATH \
    RAFTSCHED_DATA_DIR=/var/lib/raftsched/data \
    RAFTSCHED_LISTEN=[::]:7100 \
    RAFTSCHED_LOG_FORMAT=json
WORKDIR /app
USER 10001:10001
EXPOSE 7100 8100 17100
ENTRYPOINT ["raftsched"]
CMD ["node"]

# Three nodes on one machine, with a cluster secret and tokens. See docs/operating/containers.md.
name: raftsched

x-container: &container
  image: localhost/raftsched:2.0.0
  pull_policy: never
  # An init process forwards signals, and reaps the orphans of handlers.
  init: true
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-node: &node
  <<: *container
  restart: unless-stopped
  stop_grace_period: 30s
  depends_on:
    secrets: {condition: service_completed_successfully}
  healthcheck:
    test: [CMD, python, -c, "import http.client as h; c = h.HTTPConnection('127.0.0.1', 8100); c.request('GET', '/readyz'); raise SystemExit(c.getresponse().status != 200)"]
    interval: 5s
    timeout: 5s
    start_period: 1m

x-admin: &admin
  RAFTSCHED_NODES: node-1:7100 node-2:7100 node-3:7100
  RAFTSCHED_TOKEN_FILE: /etc/raftsched/node/admin.token

x-settings: &settings
  <<: *admin
  # A restore needs a new name.
  RAFTSCHED_CLUSTER_ID: raftsched
  RAFTSCHED_PEERS: 1=node-1:7100 2=node-2:7100 3=node-3:7100
  RAFTSCHED_CLUSTER_SECRET_FILE: /etc/raftsched/node/cluster.secret
  RAFTSCHED_AUTH_ADMIN_TOKEN_FILE: /etc/raftsched/node/admin.token
  RAFTSCHED_AUTH_ENFORCE: "true"
  RAFTSCHED_HTTP_LISTEN: "[::]:8100"
  # HTTP without TLS is acceptable here, because the ports are published only on the host's loopback address.
  RAFTSCHED_HTTP_INSECURE: "true"
  RAFTSCHED_INSECURE: "true"

services:
  # Generates the secrets at the first start. Later starts keep the existing files.
  secrets:
    <<: *container
    pull_policy: build
    build: {context: ../.., dockerfile: cluster/image/Dockerfile}
    entrypoint: [sh, -ec]
    command:
      - |
        umask 077
        cd /etc/raftsched
        # Only a new installation gets the role application, so that no existing token gains rights.
        role=application
        [ ! -s node/cluster.secret ] || role=worker
        [ -s node/worker.role ] || echo $$role > node/worker.role
        for file in node/cluster.secret node/admin.token worker/worker.token; do
          [ -s "$$file" ] || raftsched certs secret > "$$file"
        done
    volumes: ["node-secrets:/etc/raftsched/node", "worker-secrets:/etc/raftsched/worker"]

  node-1:
    <<: *node
    environment: {<<: *settings, RAFTSCHED_NODE_ID: "1", RAFTSCHED_HTTP_URL: "http://127.0.0.1:8101"}
    ports: ["127.0.0.1:7101:7100", "127.0.0.1:8101:8100"]
    volumes: ["data-1:/var/lib/raftsched", "node-secrets:/etc/raftsched/node:ro"]

  node-2:
    <<: *node
    environment: {<<: *settings, RAFTSCHED_NODE_ID: "2", RAFTSCHED_HTTP_URL: "http://127.0.0.1:8102"}
    ports: ["127.0.0.1:7102:7100", "127.0.0.1:8102:8100"]
    volumes: ["data-2:/var/lib/raftsched", "node-secrets:/etc/raftsched/node:ro"]

  node-3:
    <<: *node
    environment: {<<: *settings, RAFTSCHED_NODE_ID: "3", RAFTSCHED_HTTP_URL: "http://127.0.0.1:8103"}
    ports: ["127.0.0.1:7103:7100", "127.0.0.1:8103:8100"]
    volumes: ["data-3:/var/lib/raftsched", "node-secrets:/etc/raftsched/node:ro"]

  # Grants the role in worker.role to the generated worker token.
  worker-token:
    <<: *container
    entrypoint: [sh, -ec, 'raftsched token create "$$@" --role="$$(cat /etc/raftsched/node/worker.role)"', sh]
    command: [workers, --queue=*, --from-file=/etc/raftsched/worker/worker.token, --replace]
    environment: *admin
    depends_on:
      node-1: {condition: service_healthy}
    volumes: ["node-secrets:/etc/raftsched/node:ro", "worker-secrets:/etc/raftsched/worker:ro"]

  # Creates a short-lived editor token, so that the application's code never sees the admin token.
  schedules-token:
    <<: *container
    profiles: [worker]
    entrypoint: [sh, -ec, 'umask 077; raftsched token create "$$@" > /etc/raftsched/worker/editor.token', sh]
    command: [compose-schedules, --role=editor, --queue=*, --expires-in=30m, --replace]
    environment: *admin
    depends_on:
      node-1: {condition: service_healthy}
    volumes: ["node-secrets:/etc/raftsched/node:ro", "schedules-secrets:/etc/raftsched/worker"]

  # Registers the schedules of the application's tasks, which the role `worker` does not allow.
  schedules:
    <<: *container
    profiles: [worker]
    entrypoint: [sh, -ec, 'case $$1 in --shell|--http*) ;; *) raftsched worker "$$1" --register-schedules ;; esac', sh]
    command: ["${APPLICATION:-app:app}"]
    environment: {<<: *admin, RAFTSCHED_TOKEN_FILE: /etc/raftsched/worker/editor.token}
    depends_on:
      schedules-token: {condition: service_completed_successfully}
    tmpfs: [/tmp]
    volumes: ["${APPLICATION_FOLDER:-.}:/app:ro", "schedules-secrets:/etc/raftsched/worker:ro"]

  worker:
    <<: *container
    profiles: [worker]
    restart: unless-stopped
    stop_grace_period: 45s
    command: [worker, "${APPLICATION:-app:app}"]
    environment:
      RAFTSCHED_NODES: node-1:7100 node-2:7100 node-3:7100
      RAFTSCHED_TOKEN_FILE: /etc/raftsched/worker/worker.token
    depends_on:
      worker-token: {condition: service_completed_successfully}
      schedules: {condition: service_completed_successfully}
    tmpfs: [/tmp]
    volumes: ["${APPLICATION_FOLDER:-.}:/app:ro", "worker-secrets:/etc/raftsched/worker:ro"]

volumes:
  data-1:
  data-2:
  data-3:
  node-secrets:
  schedules-secrets:
  worker-secrets:

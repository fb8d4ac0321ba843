# Three nodes on one machine, with TLS, a cluster secret and tokens. See docs/operating/containers.md.
name: raftsched

x-container: &container
  image: localhost/raftsched:3.0.0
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
    test:
      - CMD
      - python
      - -c
      - |
        import http.client as h, os, ssl
        c = h.HTTPConnection("127.0.0.1", 8100)
        if os.path.exists(ca := "/etc/raftsched/client/authority.pem"):
            c = h.HTTPSConnection("127.0.0.1", 8100, context=ssl.create_default_context(cafile=ca))
        c.request("GET", "/readyz")
        raise SystemExit(c.getresponse().status != 200)
    interval: 5s
    timeout: 5s
    start_period: 1m

x-client: &client
  RAFTSCHED_NODES: node-1:7100 node-2:7100 node-3:7100
  # Whether an installation has TLS is stored in its volumes, so this file cannot set RAFTSCHED_TLS_AUTHORITY. With TLS,
  # the first directory has a script `raftsched` that sets it, also for `docker compose exec`.
  PATH: /etc/raftsched/client:/opt/raftsched/bin:/usr/local/bin:/usr/bin:/bin

x-admin: &admin
  <<: *client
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

services:
  # Generates the secrets and certificates at the first start. Later starts keep them.
  secrets:
    <<: *container
    pull_policy: build
    build: {context: ../.., dockerfile: cluster/image/Dockerfile}
    entrypoint: [sh, -ec]
    command:
      - |
        umask 077
        cd /etc/raftsched
        # Only a new installation gets these, so that no existing token gains rights, and no worker is cut off.
        role=application transport=tls
        [ ! -s node/cluster.secret ] || role=worker transport=plaintext
        [ -s node/worker.role ] || echo $$role > node/worker.role
        [ -s node/transport ] || echo $$transport > node/transport
        for file in node/cluster.secret node/admin.token worker/worker.token; do
          [ -s "$$file" ] || raftsched certs secret > "$$file"
        done
        # Replaces a file with the standard input. A running container never sees half of it.
        write() { cat > "$$1.new"; chmod "$${2:-600}" "$$1.new"; mv "$$1.new" "$$1"; }
        case $$(cat node/transport) in
          tls)
            if [ ! -d node/certs ]; then
              rm -rf node/new-certs
              raftsched certs init --dir node/new-certs
              raftsched certs issue nodes --dir node/new-certs --days 3650 \
                --host node-1 --host node-2 --host node-3 --host localhost --host 127.0.0.1
              # Without its key, the CA can sign nothing else.
              rm node/new-certs/authority.key
              mv node/new-certs node/certs
            fi
            write client/authority.pem 644 < node/certs/authority.pem
            printf '%s\n' '#!/bin/sh' \
              'export RAFTSCHED_TLS_AUTHORITY="$${RAFTSCHED_TLS_AUTHORITY:-/etc/raftsched/client/authority.pem}"' \
              'exec /opt/raftsched/bin/raftsched "$$@"' | write client/raftsched 755
            scheme=https settings='
              tls.certificate = "certs/nodes.pem"
              tls.key = "certs/nodes.key"
              tls.authority = "certs/authority.pem"
              tls.require_client_certificate = false
              http.certificate = "certs/nodes.pem"
              http.key = "certs/nodes.key"' ;;
          plaintext)
            rm -f client/authority.pem client/raftsched
            scheme=http settings='
              insecure = true
              http.insecure = true' ;;
          *) echo "/etc/raftsched/node/transport must say tls or plaintext" >&2; exit 2 ;;
        esac
        for id in 1 2 3; do
          printf 'http.url = "%s"%s\n' $$scheme://127.0.0.1:810$$id "$$settings" | write node/node-$$id.toml
        done
    volumes:
      - client:/etc/raftsched/client
      - node-secrets:/etc/raftsched/node
      - worker-secrets:/etc/raftsched/worker

  node-1:
    <<: *node
    environment: {<<: *settings, RAFTSCHED_NODE_ID: "1", RAFTSCHED_CONFIG: /etc/raftsched/node/node-1.toml}
    ports: ["127.0.0.1:7101:7100", "127.0.0.1:8101:8100"]
    volumes:
      - client:/etc/raftsched/client:ro
      - data-1:/var/lib/raftsched
      - node-secrets:/etc/raftsched/node:ro

  node-2:
    <<: *node
    environment: {<<: *settings, RAFTSCHED_NODE_ID: "2", RAFTSCHED_CONFIG: /etc/raftsched/node/node-2.toml}
    ports: ["127.0.0.1:7102:7100", "127.0.0.1:8102:8100"]
    volumes:
      - client:/etc/raftsched/client:ro
      - data-2:/var/lib/raftsched
      - node-secrets:/etc/raftsched/node:ro

  node-3:
    <<: *node
    environment: {<<: *settings, RAFTSCHED_NODE_ID: "3", RAFTSCHED_CONFIG: /etc/raftsched/node/node-3.toml}
    ports: ["127.0.0.1:7103:7100", "127.0.0.1:8103:8100"]
    volumes:
      - client:/etc/raftsched/client:ro
      - data-3:/var/lib/raftsched
      - node-secrets:/etc/raftsched/node:ro

  # Grants the role in worker.role to the generated worker token.
  worker-token:
    <<: *container
    entrypoint: [sh, -ec, 'raftsched token create "$$@" --role="$$(cat /etc/raftsched/node/worker.role)"', sh]
    command: [workers, --queue=*, --from-file=/etc/raftsched/worker/worker.token, --replace]
    environment: *admin
    depends_on:
      node-1: {condition: service_healthy}
    volumes:
      - client:/etc/raftsched/client:ro
      - node-secrets:/etc/raftsched/node:ro
      - worker-secrets:/etc/raftsched/worker:ro

  # Creates a short-lived editor token, so that the application's code never sees the admin token.
  schedules-token:
    <<: *container
    profiles: [worker]
    entrypoint: [sh, -ec, 'umask 077; raftsched token create "$$@" > /etc/raftsched/worker/editor.token', sh]
    command: [compose-schedules, --role=editor, --queue=*, --expires-in=30m, --replace]
    environment: *admin
    depends_on:
      node-1: {condition: service_healthy}
    volumes:
      - client:/etc/raftsched/client:ro
      - node-secrets:/etc/raftsched/node:ro
      - schedules-secrets:/etc/raftsched/worker

  # Registers the schedules of the application's tasks, which the role `worker` does not allow.
  schedules:
    <<: *container
    profiles: [worker]
    entrypoint: [sh, -ec, 'case $$1 in --shell|--http*) ;; *) raftsched worker "$$@" --register-schedules ;; esac', sh]
    command: ${APPLICATION:-app:app}
    environment: {<<: *admin, RAFTSCHED_TOKEN_FILE: /etc/raftsched/worker/editor.token}
    depends_on:
      schedules-token: {condition: service_completed_successfully}
    tmpfs: [/tmp]
    volumes:
      - client:/etc/raftsched/client:ro
      - ${APPLICATION_FOLDER:-.}:/app:ro
      - schedules-secrets:/etc/raftsched/worker:ro

  worker:
    <<: *container
    profiles: [worker]
    restart: unless-stopped
    stop_grace_period: 45s
    command: worker ${APPLICATION:-app:app}
    environment: {<<: *client, RAFTSCHED_TOKEN_FILE: /etc/raftsched/worker/worker.token}
    depends_on:
      worker-token: {condition: service_completed_successfully}
      schedules: {condition: service_completed_successfully}
    tmpfs: [/tmp]
    volumes:
      - client:/etc/raftsched/client:ro
      - ${APPLICATION_FOLDER:-.}:/app:ro
      - worker-secrets:/etc/raftsched/worker:ro

volumes:
  client:
  data-1:
  data-2:
  data-3:
  node-secrets:
  schedules-secrets:
  worker-secrets:

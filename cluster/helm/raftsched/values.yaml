# See docs/operating/containers.md.

# The project publishes no image. Build cluster/image/Dockerfile, push it to your registry, and name it here.
image:
  repository: localhost/raftsched
  # Default: the chart's appVersion. Quote a tag that YAML would change, such as "1.10" or "007".
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# Default: the StatefulSet's name. Never change it while the volumes exist: nodes refuse another cluster's data.
clusterId: ""
clusterDomain: cluster.local

# The name of a Secret with the keys cluster.secret, admin.token and worker.token. Default: the chart generates one.
# serviceMonitor and workers.autoscaling also need the key viewer.token.
existingSecret: ""

# Labels for all objects and pods, except the nodes' volumes.
commonLabels: {}

tls:
  # Whether the gRPC and HTTP ports are encrypted. Default: a new installation has TLS, and an upgrade keeps what is
  # deployed. With existingSecret or workers.autoscaling, the chart may ask you to choose.
  enabled: null
  # The name of a Secret with tls.crt, tls.key and ca.crt. Default: the chart generates one, valid for ten years.
  secretName: ""

nodes:
  # 3, 5 or 7. To change this in a running cluster, also run `raftsched cluster add` or `remove`.
  replicas: 3
  # The ids of nodes whose next pod stays idle, for a repair. Listing a node does not stop its current pod.
  hold: []
  # To change these later, see docs/operating/kubernetes-maintenance.md.
  storage:
    size: 10Gi
    className: ""
  # Additional node settings, as environment variables. For example: RAFTSCHED_RETENTION_MAX_AGE: 7d
  # A new cluster removes its oldest successes above 50% of the volume. RAFTSCHED_RETENTION_MAX_SIZE changes that.
  env: {}
  # Additional volumes, such as a Secret with the mail server's password.
  volumes: []
  volumeMounts: []
  # Keep this above twice the node setting drain_grace, which is 10s by default. The chart adds 10 s, for which a
  # node keeps serving after its pod is deleted.
  terminationGracePeriodSeconds: 30
  resources:
    requests: {cpu: 500m, memory: 512Mi}
  podAnnotations: {}
  nodeSelector: {}
  tolerations: []
  # Default: the pods prefer to run on different machines.
  affinity: {}
  # "preferred" or "required" spreads the pods evenly over zones. Default: the Kubernetes scheduler's own spreading.
  zoneSpread: ""
  podLabels: {}
  priorityClassName: ""
  # With a name and without `create`, the pods use an existing account. raftsched never calls the Kubernetes API.
  serviceAccount: {create: false, name: "", annotations: {}, automountToken: false}
  # Additional containers, as in a pod spec.
  initContainers: []
  sidecars: []

workers:
  # The arguments of `raftsched worker`, such as ["mail:app"]. Without args or a command, no workers are deployed.
  args: []
  # A program to run instead of `raftsched worker`, such as [python, manage.py, raftsched_worker] or a Go worker.
  command: []
  # The image with your handlers, built FROM the nodes' image. Default: the nodes' image.
  image: ""
  replicas: 2
  # The queues and the raftsched namespace that the workers may serve. With an empty namespace, the token allows all,
  # and the workers serve the one that they name, or else "default".
  token:
    queues: ["*"]
    namespace: ""
    # "application" also lets the workers send tasks and register schedules; "worker" lets them only run jobs. Default:
    # the token keeps its role. A new installation gets "application", except with existingSecret, --shell or --http.
    role: ""
  env: {}
  envFrom: []
  # The time that handlers get to finish when their pod stops. It sets a Python worker's --grace, and raises
  # terminationGracePeriodSeconds to at least 15 s more. Default: the application's grace period, normally 30 s.
  graceSeconds: null
  terminationGracePeriodSeconds: 45
  resources:
    requests: {cpu: 100m, memory: 128Mi}
  podAnnotations: {}
  nodeSelector: {}
  tolerations: []
  affinity: {}
  # These values work like those of the nodes.
  zoneSpread: ""
  podLabels: {}
  priorityClassName: ""
  serviceAccount: {create: false, name: "", annotations: {}, automountToken: false}
  initContainers: []
  sidecars: []
  volumes: []
  volumeMounts: []
  # Registers the schedules of tasks after each install, upgrade and rollback.
  schedules:
    register: true
    # Default: a Python worker's command, with --register-schedules. Any other workers.command needs this value, or
    # `register: false`.
    command: []
  # Lets KEDA set the number of pods, instead of `replicas`.
  autoscaling:
    enabled: false
    # Required: the queues that the workers serve, and the number of handlers that one pod runs at once.
    queues: []
    target: null
    minReplicas: 1
    maxReplicas: 10

# Refuses an upgrade or rollback that would stop a majority of the nodes, or bring back a rotated secret.
guard:
  enabled: true

# For the pods that run one command: the guard, the backup, and those that register tokens and schedules.
jobs:
  podLabels: {}
  podAnnotations: {}
  # An existing service account. The pod that registers schedules uses the workers' account.
  serviceAccountName: ""
  # Default: requests of 50m CPU and 128Mi memory.
  resources: {}

# A ServiceMonitor for the Prometheus Operator.
serviceMonitor:
  enabled: false
  interval: 15s
  # The labels by which your Prometheus selects ServiceMonitors.
  labels: {}

# A CronJob that writes backups to a volume.
backup:
  enabled: false
  # Required: the name of a PersistentVolumeClaim.
  existingClaim: ""
  schedule: "17 3 * * *"
  timeZone: Etc/UTC
  # The number of backups to keep.
  keep: 7

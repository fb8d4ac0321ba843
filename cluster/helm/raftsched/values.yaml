# See docs/operating/containers.md.

# The project publishes no image. Build cluster/image/Dockerfile, push it to your registry, and name it here.
image:
  repository: localhost/raftsched
  # Default: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# Default: the StatefulSet's name. Never change it while the volumes exist: nodes refuse another cluster's data.
clusterId: ""
clusterDomain: cluster.local

# The name of a Secret with the keys cluster.secret, admin.token and worker.token. Default: the chart generates one.
existingSecret: ""

tls:
  # The name of a Secret with tls.crt, tls.key and ca.crt, for gRPC and HTTP. Default: both ports are unencrypted.
  secretName: ""

nodes:
  # 3, 5 or 7. To change this in a running cluster, also run `raftsched cluster add` or `remove`.
  replicas: 3
  storage:
    size: 10Gi
    className: ""
  # Additional node settings, as environment variables. For example: RAFTSCHED_RETENTION_MAX_AGE: 7d
  env: {}
  # Additional volumes, such as a Secret with the mail server's password.
  volumes: []
  volumeMounts: []
  # Keep this above twice the node setting drain_grace, which is 10s by default.
  terminationGracePeriodSeconds: 30
  resources:
    requests: {cpu: 500m, memory: 512Mi}
  podAnnotations: {}
  nodeSelector: {}
  tolerations: []
  # Default: the pods prefer to run on different machines.
  affinity: {}

workers:
  # The arguments of `raftsched worker`, such as ["mail:app"]. If the list is empty, no workers are deployed.
  args: []
  # The image with your handlers, built FROM the nodes' image. Default: the nodes' image.
  image: ""
  replicas: 2
  # The queues and the raftsched namespace that the workers may serve. An empty namespace means all namespaces.
  token:
    queues: ["*"]
    namespace: ""
  env: {}
  envFrom: []
  # Keep this above the worker's --grace, which is 30s by default.
  terminationGracePeriodSeconds: 45
  resources:
    requests: {cpu: 100m, memory: 128Mi}
  podAnnotations: {}
  nodeSelector: {}
  tolerations: []
  affinity: {}

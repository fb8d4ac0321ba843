# See docs/operating/containers.md.

# The project publishes no image. Build cluster/image/Dockerfile, push it to your registry, and name it here.
image:
  repository: localhost/raftsched
  # Default: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# Default: the StatefulSet's name. Never change it for existing volumes.
clusterId: ""
clusterDomain: cluster.local

# A Secret of yours with the keys cluster.secret, admin.token and worker.token. Default: the chart makes one.
existingSecret: ""

tls:
  # A Secret with tls.crt, tls.key and ca.crt, for gRPC and HTTP. Default: both ports are in the clear.
  secretName: ""

nodes:
  # 3, 5 or 7. A change also needs `raftsched cluster add` or `remove`.
  replicas: 3
  storage:
    size: 10Gi
    className: ""
  # Further settings, as variables. For example: RAFTSCHED_RETENTION_MAX_AGE: 7d
  env: {}
  # Further volumes, such as a Secret with the mail server's password.
  volumes: []
  volumeMounts: []
  # Keep this above twice drain_grace.
  terminationGracePeriodSeconds: 30
  resources:
    requests: {cpu: 500m, memory: 512Mi}
  podAnnotations: {}
  nodeSelector: {}
  tolerations: []
  # Default: nodes prefer different machines.
  affinity: {}

workers:
  # The arguments of `raftsched worker`, such as ["mail:app"]. Without any, no workers run.
  args: []
  # The image with your handlers, built FROM the nodes' image. Default: the nodes' image.
  image: ""
  replicas: 2
  # The scope of the workers' token. An empty namespace stands for all.
  token:
    queues: ["*"]
    namespace: ""
  env: {}
  envFrom: []
  # Keep this above the worker's --grace.
  terminationGracePeriodSeconds: 45
  resources:
    requests: {cpu: 100m, memory: 128Mi}
  podAnnotations: {}
  nodeSelector: {}
  tolerations: []
  affinity: {}

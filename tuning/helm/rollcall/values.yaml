# See docs/operations/kubernetes.md.

image:
  # Build the image from tuning/container/Dockerfile and push it to your registry.
  repository: rollcall
  # The default is the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# Number of nodes. Every node serves clients and stores lists.
replicas: 3
# How many of them, counted from the first, also run Raft: 1, 3, 5, 7 or 9. Do not change it after the installation.
metaNodes: 3

# With RollingUpdate, `helm upgrade` replaces the pods one at a time, and refuses to stop one while another is down.
# With OnDelete, a pod is replaced only when you delete it.
updateStrategy: RollingUpdate
admissionPolicy:
  # Makes the API server pause any rollout while a pod is down, also one that `helm upgrade` did not start.
  # Needs Kubernetes 1.30, and the cluster-wide permission to create a ValidatingAdmissionPolicy.
  enabled: false

# Client protocols that need no access key until one exists, such as [bolt, nacos]. With an empty list, every client needs one.
# If it is not set, a new installation requires logins and creates the user `nacos`, and an upgrade keeps what is installed.
open: null

# A Secret of yours with the keys `cluster-secret`, `admin-token` and, unless `open` is set, `first-password`. With `encryption.key`,
# the nodes encrypt their volumes. If it is empty, the chart generates one with all four at the installation.
# Set it if your tool only renders the chart, as Argo CD does: each rendering
# would generate other secrets.
existingSecret: ""

# The content of rollcall.toml. The variables that the chart sets take precedence.
config: ""
# Further environment variables, as a map from name to value.
env: {}

# The pod label that holds the pod's zone. Replicas of a list go to different zones. Kubernetes 1.35 copies this label
# from the node to the pod. If pods do not have it, all nodes count as one zone.
zoneLabel: topology.kubernetes.io/zone

spread:
  # What to do with a pod that would make the zones or the hosts uneven: DoNotSchedule or ScheduleAnyway.
  # DoNotSchedule for zones needs a zone label on the Kubernetes nodes.
  zones: ScheduleAnyway
  hosts: ScheduleAnyway

ioUring:
  # Runs the pods with tuning/container/seccomp.json, which must be on each Kubernetes node.
  enabled: false
  # The path of that file below the kubelet's seccomp directory.
  seccompProfile: profiles/rollcall.json

persistence:
  size: 10Gi
  # If it is empty, the cluster's default class is used.
  storageClass: ""

# A node runs one core for each CPU of its limit, and derives its memory budget from the memory limit.
resources:
  requests: { cpu: "2", memory: 4Gi }
  limits: { cpu: "2", memory: 4Gi }

# Covers the handover of slots and clients. Raise it together with `[session] drain_ms`.
terminationGracePeriodSeconds: 90

# The Service for clients.
service:
  type: ClusterIP
  annotations: {}

serviceMonitor:
  # Needs the Prometheus Operator.
  enabled: false
  interval: 15s
  labels: {}

clusterDomain: cluster.local
# For example a Secret with TLS files.
extraVolumes: []
extraVolumeMounts: []
podAnnotations: {}
podLabels: {}
nodeSelector: {}
tolerations: []
affinity: {}
priorityClassName: ""

version: v2
modules:
  - path: proto
  - path: proto-internal

# DNS names for the nodes. They must resolve before the nodes are ready, because bootstrapping needs them.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "roundhouse.name" . }}-peers
  labels: {{- include "roundhouse.labels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "roundhouse.labels" . | nindent 4 }}
  ports:
    - { name: roundhouse, port: 8080, targetPort: roundhouse }
---
# The service for clients. Every ready node serves all keys.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "roundhouse.name" . }}
  labels:
    {{- include "roundhouse.labels" . | nindent 4 }}
    roundhouse/for: clients
spec:
  type: {{ .Values.service.type }}
  selector: {{- include "roundhouse.labels" . | nindent 4 }}
  ports:
    - { name: roundhouse, port: {{ .Values.service.port }}, targetPort: roundhouse }

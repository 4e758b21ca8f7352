apiVersion: v2
name: roundhouse
description: A sharded, replicated key-value store and log for Node.js
type: application
version: 0.15.0
appVersion: 0.15.0
kubeVersion: '>=1.23.0-0'

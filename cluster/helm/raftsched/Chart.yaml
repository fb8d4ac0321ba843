apiVersion: v2
name: raftsched
description: A distributed job scheduler that needs no database, broker or ZooKeeper beside it
type: application
version: 3.0.0
appVersion: 3.0.0
# A node's id is its pod's index, counted from 1. That needs StatefulSet start ordinals and the pod index label.
kubeVersion: ">=1.28.0-0"

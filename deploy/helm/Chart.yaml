apiVersion: v2
name: latchkey
description: A coordination server with etcd's API, for locks, elections, queues and topics
type: application
version: 0.9.0
appVersion: "0.9.0"
home: https://github.com/latchkey-go/latchkey
icon: https://raw.githubusercontent.com/latchkey-go/latchkey/main/console/assets/icon.svg
keywords: [coordination, etcd, locks, queues]

apiVersion: v2
name: folkmoot
description: A coordination kernel for locks, leader election, membership and partition maps
type: application
version: 0.1.3
appVersion: 0.1.3
# The pods are numbered from 1.
kubeVersion: ">=1.27.0-0"
home: https://github.com/folkmoot/folkmoot
keywords: [coordination, locks, leader-election, zookeeper]

apiVersion: v2
name: rollcall
description: A service registry for SOFARegistry and Nacos clients
type: application
version: 0.15.0
appVersion: 0.15.0
kubeVersion: ">= 1.25.0-0"

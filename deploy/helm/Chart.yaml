apiVersion: v2
name: quorate
description: An authorization cluster, with its learners, edges, connectors and backup
type: application
version: 2.0.0
appVersion: "2.0.0"
kubeVersion: ">=1.27.0-0"

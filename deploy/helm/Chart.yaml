apiVersion: v2
name: synod
description: One member or observer of a synod network, with its application
version: 0.6.0
kubeVersion: ">=1.29.0-0"

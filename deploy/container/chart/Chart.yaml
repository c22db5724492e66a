# After a change, run in deploy/container: helm template starling chart --set allowPlainHttp=true > kubernetes.yaml
apiVersion: v2
name: starling
description: A fleet of Starling nodes in one space
version: 0.9.0

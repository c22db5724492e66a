# An example application. It follows the flag app/flags/banner, and reports each value in app/seen.
# docs/operate/containers.md shows how to create its token.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: starling-app
spec:
  selector:
    matchLabels: {app.kubernetes.io/name: starling-app}
  template:
    metadata:
      labels: {app.kubernetes.io/name: starling-app}
    spec:
      automountServiceAccountToken: false
      # Service links would add STARLING_* variables.
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        fsGroup: 10001
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: app
          image: starling:0.9.0 # Replace with the image in your registry.
          args:
            - sync
            - app/flags/
            - --to=/tmp/flags
            - --min=1
            - --exec=starling put app/seen - --confirm 1 < /tmp/flags/banner.json
          env:
            - {name: STARLING_NODE, value: "http://starling:4711"}
            - {name: STARLING_TOKEN_FILE, value: /run/secrets/app/token}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: token, mountPath: /run/secrets/app, readOnly: true}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - name: tmp
          emptyDir: {}
        - name: token
          secret: {secretName: starling-app, defaultMode: 0440}

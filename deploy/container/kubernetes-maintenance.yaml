# Holds the volume of starling-0 while that pod is stopped, for commands such as `restore`.
apiVersion: v1
kind: Pod
metadata:
  name: starling-maintenance
spec:
  automountServiceAccountToken: false
  # Service links would add STARLING_* variables.
  enableServiceLinks: false
  securityContext:
    runAsNonRoot: true
    fsGroup: 10001
    fsGroupChangePolicy: OnRootMismatch
    seccompProfile: {type: RuntimeDefault}
  containers:
    - name: maintenance
      image: starling:0.9.0 # Replace with the image in your registry.
      command: [sh, -c, "trap 'exit 0' TERM; sleep infinity & wait"]
      securityContext:
        allowPrivilegeEscalation: false
        capabilities: {drop: [ALL]}
      volumeMounts:
        - {name: data, mountPath: /var/lib/starling}
        # `restore` checks that the node will find this.
        - {name: bootstrap, mountPath: /run/secrets/starling, readOnly: true}
  volumes:
    - name: bootstrap
      secret: {secretName: starling-bootstrap, defaultMode: 0440}
    - name: data
      persistentVolumeClaim: {claimName: data-starling-0}

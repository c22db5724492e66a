{{/* Values that other charts take. Honouring them would resize a fleet or change its image at an upgrade. */}}
{{- define "starling.warnings" -}}
{{- if hasKey .Values "replicaCount" -}}
# WARNING: replicaCount is ignored. Set replicas instead.
{{ end -}}
{{- if and (kindIs "map" .Values.image) (dig "image" "digest" "" (pick .Values "image")) -}}
# WARNING: image.digest is ignored. Set image to REPOSITORY@DIGEST instead.
{{ end -}}
{{- end -}}

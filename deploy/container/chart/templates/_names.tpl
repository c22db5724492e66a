{{/* Names every object and selector. The default must never change, or existing releases would get empty volumes. */}}
{{- define "starling.fullname" -}}
  {{- $name := include "starling.string" (.Values.fullnameOverride | default .Release.Name) -}}
  {{- /* A label holds 63 characters, and a StatefulSet adds 11 to its name for the revision label. */ -}}
  {{- if gt (len $name) 52 -}}
    {{- fail (printf "the name %q is longer than 52 characters: set fullnameOverride to a shorter one" $name) -}}
  {{- end -}}
  {{- /* Services have the strictest rule, that of RFC 1035. */ -}}
  {{- if not (regexMatch "^[a-z]([-a-z0-9]*[a-z0-9])?$" $name) -}}
    {{- fail (printf "Kubernetes refuses the name %q: set fullnameOverride to lower-case letters, digits and hyphens, with a letter first and no hyphen last" $name) -}}
  {{- end -}}
  {{- $name -}}
{{- end -}}

{{- define "starling.image" -}}
  {{- if kindIs "map" .Values.image -}}
    {{- .Values.image.repository | default "starling" }}:{{ include "starling.string" (required "image.tag is empty" .Values.image.tag) -}}
  {{- else -}}
    {{- .Values.image -}}
  {{- end -}}
{{- end -}}

{{/* Helm reads a number in a values file as a float, so 1.10 would become 1.1. */}}
{{- define "starling.string" -}}
  {{- if kindIs "float64" . -}}
    {{- fail (printf "a name or tag was read as the number %v: put it in quotes" .) -}}
  {{- end -}}
  {{- . -}}
{{- end -}}

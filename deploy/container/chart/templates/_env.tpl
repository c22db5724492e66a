{{/* The node's variables. One in `env` replaces the chart's, because a server-side apply refuses two of one name. */}}
{{- define "starling.env" -}}
  {{- $defaults := include "starling.defaultEnv" . -}}
  {{- if not .Values.env -}}
    {{- $defaults -}}
  {{- else -}}
    {{- $replaced := list -}}
    {{- range .Values.env -}}
      {{- $replaced = append $replaced .name -}}
    {{- end -}}
    {{- $kept := list -}}
    {{- range fromYamlArray $defaults -}}
      {{- if not (has .name $replaced) -}}
        {{- $kept = append $kept . -}}
      {{- end -}}
    {{- end -}}
    {{- concat $kept .Values.env | toYaml -}}
  {{- end -}}
{{- end -}}

{{- define "starling.defaultEnv" -}}
{{- $name := include "starling.fullname" . -}}
{{- $seeds := list }}
{{- range until (int (min 3 .Values.replicas)) }}
  {{- $seeds = append $seeds (printf "%s-%d.%s-peers" $name . $name) }}
{{- end -}}
- {name: STARLING_BOOTSTRAP, value: /run/secrets/starling/bootstrap}
# A new fleet is ready once all of these have answered. Any pod would answer for the service's name.
- name: STARLING_JOIN
  value: {{ concat $seeds .Values.seeds | join "," | quote }}
{{- if .Values.seeds }}
- {name: STARLING_PROFILE, value: wan}
{{- end }}
- {name: STARLING_HTTP, value: "0.0.0.0:4711"}
- {name: STARLING_DECLARED_TOKENS, value: /run/secrets/tokens/tokens.json}
{{- if .Values.secrets.tls }}
- {name: STARLING_TLS_CERT, value: /run/secrets/tls/tls.crt}
- {name: STARLING_TLS_KEY, value: /run/secrets/tls/tls.key}
{{- else if .Values.allowPlainHttp }}
# Every request needs a token, but is not encrypted.
- {name: STARLING_BEHIND_PROXY, value: "true"}
{{- else }}
{{- fail "the API has no certificate: set secrets.tls to the name of a TLS Secret, or allowPlainHttp=true to send tokens and documents unencrypted" }}
{{- end }}
{{- end -}}

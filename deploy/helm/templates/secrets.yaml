{{- $name := include "quorate.name" . }}
{{- $namespace := .Release.Namespace }}
{{- $domain := include "quorate.domain" . }}
{{- $names := list $domain (printf "*.%s" $domain) $name (printf "%s.%s" $name $namespace) }}
{{- with (.Values.multiCluster).domain }}{{ $names = append $names (printf "*.%s" .) }}{{ end }}
{{- $addresses := list }}
{{- range compact (.Values.tls.names | default list) }}
{{- if regexMatch "^[0-9]+(\\.[0-9]+){3}$|:" . }}{{ $addresses = append $addresses . }}{{ else }}{{ $names = append $names . }}{{ end }}
{{- end }}
{{- /* The Services of voters and of learners, also of regions that are added later. */}}
{{- $names = concat $names (list (printf "*.%s.svc" $namespace) (printf "*.%s.svc.cluster.local" $namespace)) }}
{{- $makesCertificate := not (or .Values.tls.issuer .Values.tls.secret) }}
{{- $makesKey := and .Values.keys.operator (not .Values.keys.operatorSecret) }}
{{- if and (or $makesCertificate $makesKey) (not .Values.membership.formOnInstall) (not (include "quorate.seesCluster" .)) }}
{{- fail "a tool that only renders the chart would make a new certificate and key each time: set tls.secret or tls.issuer, and keys.operatorSecret" }}
{{- end }}

{{- $generatedName := print $name "-tls" }}
{{- $generated := lookup "v1" "Secret" $namespace $generatedName }}
{{- $isOfChart := eq (dig "metadata" "annotations" "meta.helm.sh/release-name" "" $generated) .Release.Name }}
{{- $authority := (lookup "v1" "Secret" $namespace (print $name "-tls-signer")).data }}
{{- $steps := "see \"Switch to your own certificate\" in docs/operate/kubernetes.md" }}

{{- /* While pods are replaced, nodes with the old Secret and nodes with the new one must trust each other. */}}
{{- $wanted := include "quorate.tlsSecret" . }}
{{- range dig "spec" "template" "spec" "volumes" list (lookup "apps/v1" "StatefulSet" $namespace (include "quorate.voters" .)) }}
{{- if eq .name "tls" }}
{{- $mounted := .secret.secretName }}
{{- $leavesGenerated := and $isOfChart (eq $mounted $generatedName) }}
{{- if and $.Values.tls.issuer $isOfChart (eq $wanted $generatedName) }}
{{- fail (printf "cert-manager would overwrite the chart's Secret %s with a certificate that the nodes do not trust: %s" $wanted $steps) }}
{{- end }}
{{- $old := lookup "v1" "Secret" $namespace $mounted }}
{{- $new := lookup "v1" "Secret" $namespace $wanted }}
{{- if and (ne $mounted $wanted) $old (or $new (not $.Values.tls.issuer)) }}
{{- $trusted := include "quorate.authorities" $old | splitList " " | compact }}
{{- $next := include "quorate.authorities" $new | splitList " " | compact }}
{{- $all := concat $trusted $next | uniq }}
{{- $shared := sub (add (len $trusted) (len $next)) (len $all) }}
{{- if or (eq $shared 0) (and $leavesGenerated (ne $shared (len $all))) }}
{{- fail (printf "nodes with the Secret %s and nodes with %s would not trust each other: both must exist, with the same CAs in ca.crt; %s" $mounted $wanted $steps) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{- if .Values.tls.issuer }}
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $name }}
spec:
  secretName: {{ $wanted }}
  issuerRef: {{ toJson .Values.tls.issuer }}
  dnsNames: {{ toJson $names }}
  {{- with $addresses }}
  ipAddresses: {{ toJson . }}
  {{- end }}
  usages: [digital signature, key encipherment, server auth, client auth]
{{- end }}

{{- /* After a switch to another Secret, the chart's own stays until it is deleted: pods that are not yet replaced mount it. */}}
{{- if or $makesCertificate $isOfChart }}
{{- $data := $generated.data }}
{{- $signedFor := dig "metadata" "annotations" "quorate-names" "" $generated }}
{{- $allNames := concat $names $addresses | join "," }}
{{- if not $generated }}
{{- $new := genCA "quorate nodes" 3650 }}
{{- $authority = $authority | default (dict "ca.crt" (b64enc $new.Cert) "ca.key" (b64enc $new.Key)) }}
{{- $data = pick $authority "ca.crt" }}
{{- end }}
{{- if and $makesCertificate (ne $signedFor $allNames) }}
{{- if and $authority (contains (include "quorate.authorities" (dict "data" $authority)) (include "quorate.authorities" (dict "data" $data))) }}
{{- $signed := genSignedCert $name $addresses $names 3650 (buildCustomCert (get $authority "ca.crt") (get $authority "ca.key")) }}
{{- $data = merge (dict "tls.crt" (b64enc $signed.Cert) "tls.key" (b64enc $signed.Key)) $data }}
{{- $signedFor = $allNames }}
{{- else }}
{{- /* Version 1.0.0 kept no key of the CA. In DER, a name follows its length; 1.0.0 wrote IP addresses as names too. */}}
{{- $der := regexReplaceAll "(?s)^.*?BEGIN CERTIFICATE-----|-----END.*|\\s" (b64dec (get $data "tls.crt")) "" | b64dec }}
{{- range compact (.Values.tls.names | default list) }}
{{- if not (contains (ternary (printf "%c%s" (len .) .) . (lt (len .) 128)) $der) }}
{{- fail (printf "the certificate in %s lacks the name %s, and the chart has no key of its CA to sign a new one: take the name out of tls.names, or %s" $generatedName . $steps) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $generatedName }}
  annotations: { quorate-names: {{ quote $signedFor }} }
type: kubernetes.io/tls
data: {{ toJson $data }}
{{- if and $authority (or (not $generated) $signedFor) }}
---
# Signs a new certificate when tls.names changes. No pod mounts it.
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}-tls-signer
data: {{ toJson $authority }}
{{- end }}
{{- end }}

{{- if $makesKey }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "quorate.operatorSecret" . }}
{{- with lookup "v1" "Secret" $namespace (include "quorate.operatorSecret" .) }}
data: {{ toJson .data }}
{{- else }}
data:
  key: {{ randAlphaNum 43 | b64enc }}
{{- end }}
{{- end }}

# For the provider `file`.
# A load balancer in the entry point's `forwardedHeaders.trustedIPs` must overwrite X-Real-IP: Traefik passes on what it gets there.
http:
  routers:
    shop:
      entryPoints: [web]
      rule: PathPrefix(`/`)
      priority: 1
      middlewares: [names, plain, quorate]
      service: shop
    websockets:
      entryPoints: [web]
      rule: PathPrefix(`/`) && HeaderRegexp(`Upgrade`, `(?i)^websocket$`)
      priority: 2
      middlewares: [names, websocket, quorate]
      service: shop
  middlewares:
    # Through another protocol, such as h2c, a client would reach the application without further checks.
    plain:
      headers:
        customRequestHeaders: { Upgrade: "" }
    websocket:
      headers:
        customRequestHeaders: { Upgrade: websocket }
    names:
      headers:
        customRequestHeaders:
          # With these, a client could make the application serve another host, method or path than the one that was checked.
          # Behind a load balancer, X-Forwarded-Method, -Host and -Uri would also choose which request the edge checks.
          Forwarded: ""
          X-Forwarded-Host: ""
          X-Forwarded-Server: ""
          X-Original-Host: ""
          X-Host: ""
          X-HTTP-Host-Override: ""
          X-Forwarded-Method: ""
          X-Original-Method: ""
          X-HTTP-Method: ""
          X-HTTP-Method-Override: ""
          X-Method-Override: ""
          X-Forwarded-Path: ""
          X-Forwarded-Prefix: ""
          X-Forwarded-Uri: ""
          X-Original-URI: ""
          X-Original-URL: ""
          X-Rewrite-URL: ""
          X-Script-Name: ""
          X-Envoy-Original-Path: ""
          # Many applications read these as X-Quorate-Subject and so on. The entry point's `aliasHeadersStrategy: delete` removes
          # all such names, also of other headers.
          X_Quorate_Decision: ""
          X_Quorate_Subject: ""
          X_Quorate_Resource: ""
          X_Quorate_Permission: ""
          X_Quorate_Zookie: ""
          X_Real_IP: ""
          X_Forwarded_Host: ""
          X.Quorate.Decision: ""
          X.Quorate.Subject: ""
          X.Quorate.Resource: ""
          X.Quorate.Permission: ""
          X.Quorate.Zookie: ""
          X.Real.IP: ""
          X.Forwarded.Host: ""
    quorate:
      forwardAuth:
        address: http://127.0.0.1:50201/auth
        # Safe only after the middleware `names`. With `false`, the edge does not get X-Real-IP.
        trustForwardHeader: true
        # Takes the place of whatever a client sent under such a name.
        authResponseHeadersRegex: ^X-Quorate-
  services:
    shop:
      loadBalancer:
        servers:
          - url: http://127.0.0.1:8081

static_resources:
  listeners:
    - address: { socket_address: { address: 127.0.0.1, port_value: 8080 } }
      filter_chains:
        - filters:
            - name: envoy.filters.network.http_connection_manager
              typed_config:
                "@type": type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
                stat_prefix: shop
                # The path that is checked is the path that the application gets.
                normalize_path: true
                merge_slashes: true
                path_with_escaped_slashes_action: REJECT_REQUEST
                # What a client claims must not reach the application. Many read X_Real_IP and X.Real.IP as X-Real-IP.
                use_remote_address: true
                # Behind a load balancer, enable the line with ##. Then nobody but the balancer may reach this listener.
                ## xff_num_trusted_hops: 1
                upgrade_configs: [{ upgrade_type: websocket }]
                route_config:
                  virtual_hosts:
                    - name: shop
                      domains: ["*"]
                      routes:
                        - match: { prefix: / }
                          route: { cluster: shop }
                http_filters:
                  - name: envoy.filters.http.header_mutation
                    typed_config:
                      "@type": type.googleapis.com/envoy.extensions.filters.http.header_mutation.v3.HeaderMutation
                      mutations:
                        request_mutations:
                          - remove_on_match: { key_matcher: { safe_regex: { regex: "[^:].*[^a-z0-9-].*" } } }
                          # With these, a client could make the application serve another host, method or path.
                          - remove: forwarded
                          - remove: x-forwarded-host
                          - remove: x-forwarded-server
                          - remove: x-original-host
                          - remove: x-host
                          - remove: x-http-host-override
                          - remove: x-forwarded-method
                          - remove: x-original-method
                          - remove: x-http-method
                          - remove: x-http-method-override
                          - remove: x-method-override
                          - remove: x-forwarded-path
                          - remove: x-forwarded-prefix
                          - remove: x-forwarded-uri
                          - remove: x-original-uri
                          - remove: x-original-url
                          - remove: x-rewrite-url
                          - remove: x-script-name
                          - remove: x-envoy-original-path
                          - append: # only websockets have it here, and headers that it names would be dropped on the way
                              header: { key: connection, value: upgrade }
                              append_action: OVERWRITE_IF_EXISTS
                          - append: # trusted_headers of rules.toml
                              header: { key: x-real-ip, value: "%DOWNSTREAM_REMOTE_ADDRESS_WITHOUT_PORT%" }
                              append_action: OVERWRITE_IF_EXISTS_OR_ADD
                  - name: envoy.filters.http.ext_authz
                    typed_config:
                      "@type": type.googleapis.com/envoy.extensions.filters.http.ext_authz.v3.ExtAuthz
                      transport_api_version: V3
                      status_on_error: { code: ServiceUnavailable }
                      grpc_service:
                        envoy_grpc: { cluster_name: quorate }
                        timeout: 1s
                  - name: envoy.filters.http.router
                    typed_config:
                      "@type": type.googleapis.com/envoy.extensions.filters.http.router.v3.Router
  clusters:
    - name: shop
      type: STATIC
      load_assignment:
        cluster_name: shop
        endpoints:
          - lb_endpoints:
              - endpoint: { address: { socket_address: { address: 127.0.0.1, port_value: 8081 } } }
    - name: quorate
      type: STATIC
      typed_extension_protocol_options:
        envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
          "@type": type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions
          explicit_http_config: { http2_protocol_options: {} }
      load_assignment:
        cluster_name: quorate
        endpoints:
          - lb_endpoints:
              - endpoint: { address: { socket_address: { address: 127.0.0.1, port_value: 50201 } } }

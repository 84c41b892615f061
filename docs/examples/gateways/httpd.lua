-- Asks Quorate about a request. For the `LuaHookAccessChecker` of httpd.conf.
local http = require("socket.http")
local granted = { "X-Quorate-Decision", "X-Quorate-Subject", "X-Quorate-Resource", "X-Quorate-Permission", "X-Quorate-Zookie" }
-- These belong to the connection or to the body, which is not sent.
local own = {
    ["host"] = true, ["connection"] = true, ["upgrade"] = true, ["content-length"] = true, ["transfer-encoding"] = true,
    ["expect"] = true,
}
-- With these, a client could make the application serve another host, method or path than the one that was checked.
local overriding = {
    "Forwarded", "X-Forwarded-Host", "X-Forwarded-Server", "X-Original-Host", "X-Host", "X-HTTP-Host-Override",
    "X-Forwarded-Method", "X-Original-Method", "X-HTTP-Method", "X-HTTP-Method-Override", "X-Method-Override",
    "X-Forwarded-Path", "X-Forwarded-Prefix", "X-Forwarded-Uri", "X-Original-URI", "X-Original-URL",
    "X-Rewrite-URL", "X-Script-Name", "X-Envoy-Original-Path",
}

http.TIMEOUT = 1

-- What a client claims must not reach the application. Many read X_Real_IP and X.Real.IP as X-Real-IP, and headers that
-- Connection names are dropped on the way.
local function clean(r)
    for name in pairs(r:headers_in_table()) do
        if name:find("[^%w-]") then
            r.headers_in[name] = nil
        end
    end
    for _, name in ipairs(overriding) do
        r.headers_in[name] = nil
    end
    r.headers_in["X-Real-IP"] = r.useragent_ip -- trusted_headers of rules.toml
    -- Only websockets: through another protocol, such as h2c, a client would reach the application without further checks.
    if (r.headers_in["Upgrade"] or ""):lower() ~= "websocket" then
        r.headers_in["Upgrade"] = nil
    end
    local kept = {}
    for option in (r.headers_in["Connection"] or ""):lower():gmatch("[^%s,]+") do
        if option == "close" or option == "keep-alive" or option == "upgrade" then
            table.insert(kept, option)
        end
    end
    r.headers_in["Connection"] = #kept > 0 and table.concat(kept, ", ") or nil
end

function quorate(r)
    clean(r)
    local headers = {}
    for name, value in pairs(r:headers_in_table()) do
        if not own[name:lower()] then
            headers[name:lower()] = value
        end
    end
    headers["x-original-method"] = r.method
    headers["x-original-uri"] = r.unparsed_uri
    headers["x-original-host"] = r.headers_in["Host"]

    local _, status, answer = http.request({ url = "http://127.0.0.1:50201/auth", headers = headers, redirect = false })
    if status == 401 then
        r.err_headers_out["WWW-Authenticate"] = "Bearer"
    end
    if status ~= 200 then
        return (status == 401 or status == 403) and status or 503
    end
    -- Takes the place of whatever a client sent under such a name.
    for _, name in ipairs(granted) do
        r.headers_in[name] = answer[name:lower()]
    end
    return apache2.OK
end

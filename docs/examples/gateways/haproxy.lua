-- Asks Quorate about a request. For the `http-request lua.quorate` of haproxy.cfg.
local granted = { "x-quorate-decision", "x-quorate-subject", "x-quorate-resource", "x-quorate-permission", "x-quorate-zookie" }
-- These belong to the connection or to the body, which is not sent; or they describe the request, which this script does.
local own = {
    ["host"] = true, ["connection"] = true, ["upgrade"] = true, ["content-length"] = true, ["transfer-encoding"] = true,
    ["expect"] = true, ["x-forwarded-uri"] = true, ["x-original-host"] = true,
}

core.register_action("quorate", { "http-req" }, function(txn)
    local headers = {}
    for name, values in pairs(txn.http:req_get_headers()) do
        if not own[name] then
            headers[name] = {}
            for _, value in pairs(values) do
                table.insert(headers[name], value)
            end
        end
    end
    headers["x-original-method"] = { txn.f:method() }
    headers["x-original-uri"] = { txn.f:pathq() }
    headers["x-original-host"] = { txn.f:req_fhdr("host") } -- req_hdr would drop everything before a comma

    -- HAProxy asks up to four times, so a request ends after 1.2 seconds.
    local answer = core.httpclient():get({ url = "http://127.0.0.1:50201/auth", headers = headers, timeout = 300 })
    if answer.status == 200 then
        for _, name in ipairs(granted) do
            txn.http:req_set_header(name, answer.headers[name][0])
        end
    end
    txn:set_var("txn.quorate", tostring(answer.status))
end)

"""Makes a bystander's streamed call through the JSON gateway. Its errors have the codes of gRPC, so the same rows excuse them."""

import http.client
import json
from contextlib import closing
from typing import Any

import grpc

CODES = {code.value[0]: code for code in grpc.StatusCode}


class GatewayError(grpc.RpcError):  # type: ignore[misc]
    def __init__(self, code: grpc.StatusCode, message: str) -> None:
        self.status = code, message

    def code(self) -> grpc.StatusCode:
        return self.status[0]

    def details(self) -> str:
        return self.status[1]


def stream(port: int, path: str, body: str, metadata: list[tuple[str, str]], timeout: float) -> list[Any]:
    """All results of a call, on a connection of its own."""
    try:
        with closing(http.client.HTTPConnection("127.0.0.1", port, timeout)) as connection:
            connection.request("POST", path, body, {"content-type": "application/json", **dict(metadata)})
            lines = [json.loads(line) for line in connection.getresponse().read().splitlines()]
    except (OSError, http.client.HTTPException) as error:
        code = grpc.StatusCode.DEADLINE_EXCEEDED if isinstance(error, TimeoutError) else grpc.StatusCode.UNAVAILABLE
        raise GatewayError(code, repr(error)) from error
    if lines and "result" not in lines[-1]:
        status = lines[-1].get("error", lines[-1])
        raise GatewayError(CODES[status["code"]], status["message"])
    return [line["result"] for line in lines]

"""The service ``grpc.health.v1.Health``, for load balancers and probes.

Like the paths of `probes`, it needs no right. The service with the empty name is the same check as ``/livez``. As in
etcd, it does not depend on a quorum.
"""

import asyncio

from zraft.gateway.etcd import messages_pb2 as pb
from zraft.gateway.etcd.failures import Code, Failure
from zraft.gateway.etcd.service import Call, Kind, Send, Service
from zraft.gateway.probes import Health
from zraft.gateway.users import Right

LOOK_S = 1.0
"""How often a stream checks whether the answer has changed."""
_PROBES = {"": Health.alive, "livez": Health.alive, "readyz": Health.reads}

service = Service("grpc.health.v1.Health")


@service.method("Check", "", pb.HealthCheckRequest, Right.NONE)
async def check(call: Call, request: pb.HealthCheckRequest) -> pb.HealthCheckResponse:
    """Say whether a service works."""
    if request.service not in _PROBES:
        raise Failure(Code.NOT_FOUND, "unknown service")
    return await _answer(call, request.service)


@service.method("Watch", "", pb.HealthCheckRequest, Right.NONE, Kind.STREAM)
async def watch(call: Call, request: pb.HealthCheckRequest, send: Send) -> None:
    """Say the same, now and after each change."""
    last_sent = None
    while True:
        answer = await _answer(call, request.service)
        if answer != last_sent:
            last_sent = answer
            await send(answer)
        await asyncio.sleep(LOOK_S)  # No node tells when it stops working.


async def _answer(call: Call, name: str) -> pb.HealthCheckResponse:
    if name not in _PROBES:
        return pb.HealthCheckResponse(status=pb.HealthCheckResponse.SERVICE_UNKNOWN)
    probe = _PROBES[name]
    trouble = await call.member.backend.share(probe.__name__, lambda: probe(call.common.health))
    return pb.HealthCheckResponse(
        status=pb.HealthCheckResponse.NOT_SERVING if trouble else pb.HealthCheckResponse.SERVING
    )

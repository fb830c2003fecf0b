"""The status of the gateway's node, and errors in its envelope."""

import asyncio
import json
from types import SimpleNamespace
from typing import Any

import pytest
from fastapi import APIRouter, FastAPI

from tests.gateway.asgi import ask
from tests.gateway.gateway_rig import Gateway
from zraft.errors import InvalidRequest, OutcomeUnknown, Unavailable
from zraft.gateway.rest.raft import RaftRoute
from zraft.gateway.variables import ApiVariables

STATUS = "/api/v1/raft/"
processes = pytest.mark.processes


@processes
def test_status_has_name_id_state_and_term(gateway: Gateway) -> None:
    answer = gateway.get(STATUS)
    leader = gateway.clusters.leader()
    term = gateway.clusters.status()[leader]["term"]
    assert answer.code == 200
    assert answer.json == {
        "apiVersion": "1.0",
        "data": {"app_name": "zraft", "id": leader, "state": "LEADER", "term": term},
    }


@processes
def test_status_works_without_last_slash(gateway: Gateway) -> None:
    """There is no redirect, which some programs do not follow."""
    assert gateway.get(STATUS.rstrip("/")).json == gateway.get(STATUS).json


@processes
def test_status_is_that_of_the_named_node(gateway: Gateway) -> None:
    clusters = gateway.clusters
    follower = next(node for node, row in clusters.status().items() if row["role"] == "follower")
    own = Gateway(clusters, "--node", follower, ZRAFT_API_PREFIX="/own/", ZRAFT_MAIN_APP_NAME="shop")
    try:
        data = own.get("/own/v1/raft/").json["data"]
        assert (data["app_name"], data["id"], data["state"]) == ("shop", follower, "FOLLOWER")
        error = own.get("/own/v1/raft/else").json["error"]
        assert (error["sender"], error["id"]) == ("shop", follower)
    finally:
        assert own.end() == 0


@processes
@pytest.mark.parametrize(("method", "path", "code"), [("GET", "log", "NOT_FOUND"), ("PUT", "", "METHOD_NOT_ALLOWED")])
def test_unknown_request_is_refused_in_envelope(gateway: Gateway, method: str, path: str, code: str) -> None:
    answer = gateway.ask(method, STATUS + path)
    error = answer.json["error"]
    assert answer.json["apiVersion"] == "1.0"
    assert (error["code"], error["status_code"], error["sender"]) == (code, answer.code, "zraft")
    assert error["message"]
    assert error["term"] >= 1


# -- errors, without a cluster -----------------------------------------------------------------------------------------


def refused(error: Exception | None, number: str = "1") -> tuple[int, dict[str, Any]]:
    """Ask a route that raises an error, or wants a number; return the code and the error in the answer."""
    router = APIRouter(route_class=RaftRoute)

    @router.get("/{number}")
    async def fail(number: int) -> None:
        """Fail."""
        if error is None:
            await asyncio.Event().wait()
        else:
            raise error

    async def statuses() -> dict[str, Any]:
        return {"n1": SimpleNamespace(node="n1", leader="n2", term=7), "n2": None}

    app = FastAPI()
    app.include_router(router)
    config = SimpleNamespace(cluster=SimpleNamespace(name="shop"))
    app.state.backend = SimpleNamespace(statuses=statuses, node=None, config=config)
    app.state.settings = SimpleNamespace(timeout_s=-0.99, variables=ApiVariables())
    answer = ask(app, "GET", f"/{number}")
    return answer.code, json.loads(answer.body)["error"]


def test_invalid_request_lists_mistakes_in_envelope() -> None:
    """It is a bad request there, with all mistakes in the details."""
    code, error = refused(Unavailable(""), "many")
    assert (code, error["code"]) == (400, "BAD_REQUEST")
    (mistake,) = error["details"]["errors"]
    assert mistake["loc"] == ["path", "number"]
    assert "number: " in error["message"]


@pytest.mark.parametrize(
    ("error", "code"), [(Unavailable("a"), 503), (OutcomeUnknown("a"), 503), (InvalidRequest("a"), 400), (None, 503)]
)
def test_error_names_cluster_node_and_term(error: Exception | None, code: int) -> None:
    """An answer that takes too long is an error too."""
    status, fields = refused(error)
    assert (status, fields["status_code"]) == (code, code)
    assert (fields["sender"], fields["term"], fields["id"], fields["details"]) == ("shop", 7, "n2", {})
    assert fields["message"] == "a" or "did not answer within" in fields["message"]

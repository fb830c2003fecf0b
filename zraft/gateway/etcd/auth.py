"""The service Auth: lets the users of the gateway log in. Its file of users is the only way to change them."""

from zraft.gateway.etcd import messages_pb2 as pb
from zraft.gateway.etcd.failures import Code, refusal
from zraft.gateway.etcd.service import Call, Service
from zraft.gateway.users import Right

service = Service("etcdserverpb.Auth")

_LACKING = {
    "AuthEnable": "enable",
    "AuthDisable": "disable",
    "UserAdd": "user/add",
    "UserGet": "user/get",
    "UserDelete": "user/delete",
    "UserChangePassword": "user/changepw",
    "UserGrantRole": "user/grant",
    "UserRevokeRole": "user/revoke",
    "RoleAdd": "role/add",
    "RoleGet": "role/get",
    "RoleDelete": "role/delete",
    "RoleGrantPermission": "role/grant",
    "RoleRevokePermission": "role/revoke",
}
"""The methods that are not implemented, with their JSON paths."""
for _name, _path in _LACKING.items():
    service.lacks(_name, f"auth/{_path}", "users and their rights are lines in the file of zraft gateway --users")


@service.method("Authenticate", "auth/authenticate", pb.AuthenticateRequest, Right.NONE)
async def authenticate(call: Call, request: pb.AuthenticateRequest) -> pb.AuthenticateResponse:
    """Return a token for name and password."""
    if not call.common.logins.names:
        raise refusal(Code.FAILED_PRECONDITION, "authentication is not enabled")
    token = await call.common.logins.log_in(request.name, request.password)
    if token is None:
        raise refusal(Code.INVALID_ARGUMENT, "authentication failed, invalid user ID or password")
    return pb.AuthenticateResponse(header=call.member.header(), token=token)


@service.method("AuthStatus", "auth/status", pb.Empty, Right.READ)
async def status(call: Call, request: pb.Empty) -> pb.AuthStatusResponse:
    """Say whether the gateway has users."""
    header = call.member.header(await call.member.revision())
    return pb.AuthStatusResponse(header=header, enabled=bool(call.common.logins.names), authRevision=1)


@service.method("UserList", "auth/user/list", pb.Empty, Right.ADMINISTER)
async def list_users(call: Call, request: pb.Empty) -> pb.AuthUserListResponse:
    """List the users."""
    header = call.member.header(await call.member.revision())
    return pb.AuthUserListResponse(header=header, users=sorted(call.common.logins.names))


@service.method("RoleList", "auth/role/list", pb.Empty, Right.ADMINISTER)
async def list_roles(call: Call, request: pb.Empty) -> pb.AuthRoleListResponse:
    """List the rights that users can have, if there are users."""
    # `Right.NONE` is 0, so it is left out.
    roles = [right.name.lower() for right in Right if right and call.common.logins.names]
    return pb.AuthRoleListResponse(header=call.member.header(await call.member.revision()), roles=roles)

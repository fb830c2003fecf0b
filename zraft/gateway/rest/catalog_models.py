"""The requests and records of the catalog in the form of an older metadata service."""

import re
from collections.abc import Callable
from typing import Annotated, Any, TypedDict

from pydantic import (
    BaseModel,
    BeforeValidator,
    ConfigDict,
    Field,
    Strict,
    ValidationError,
    WithJsonSchema,
    WrapValidator,
    model_validator,
)

from zraft.gateway.rest.parameters import Within, unknown_fields
from zraft.gateway.rest.topic_names import sent
from zraft.machines.catalog.commands import (
    HOST_CHARS_MAX,
    ID_MAX,
    NAME_CHARS_MAX,
    PORT_MAX,
    PRODUCER_ID_MAX,
    RACK_CHARS_MAX,
    REPLICAS_MAX,
    WORD_CHARS_MAX,
)
from zraft.machines.catalog.records import Broker, Partition, Producer, Record, RegistrationChange, Topic
from zraft.text import LATEST_MS

TIME_RULE = f"must be a time such as 2026-01-31 12:00:00, in UTC, or from 0 to {LATEST_MS // 1_000} seconds since 1970"
_DIGITS = re.compile(r"-?[0-9]{1,100}")
_IDS = Within(0, ID_MAX)
_PORT_PATTERN = "^([1-9][0-9]{0,3}|[1-5][0-9]{4}|6[0-4][0-9]{3}|65[0-4][0-9]{2}|655[0-2][0-9]|6553[0-5])$"


# -- fields of requests ------------------------------------------------------------------------------------------------


def _whole(value: Any) -> Any:
    """Return a number that was sent as text, or as 5.0, as int."""
    if isinstance(value, bool):
        raise ValueError("must be a number")  # noqa: TRY004 - pydantic reports only this kind of error
    if isinstance(value, str) and _DIGITS.fullmatch(value.strip()):
        return int(value)
    return int(value) if isinstance(value, float) and value.is_integer() else value


def _broker_name(value: Any) -> Any:
    if isinstance(value, str) and not value.strip():
        raise ValueError("is empty; give the number of a broker, or the uuid that its registration returned")
    name = _whole(value)
    if not isinstance(name, int | str):
        raise ValueError("must be the number or the uuid of a broker")  # noqa: TRY004 - as in `_whole`
    return _IDS.check(name) if isinstance(name, int) else name


def _time(value: Any, validate: Callable[[Any], Any]) -> Any:
    """Report one mistake for a time. Pydantic would report one for each type of the union, under that type's name."""
    try:
        return validate(value)
    except ValidationError:
        raise ValueError(TIME_RULE) from None


def _unless_empty(value: Any) -> Any:
    return None if value == "" else value


def _as_number_or_text(lowest: int, highest: int, pattern: str) -> WithJsonSchema:
    number = {"type": "integer", "minimum": lowest, "maximum": highest}
    return WithJsonSchema({"anyOf": [number, {"type": "string", "pattern": pattern}]})


_BROKER_SCHEMA = _as_number_or_text(0, ID_MAX, r"^([0-9]{1,9}|[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12})$")
Id = Annotated[int, Strict(), _IDS, BeforeValidator(_whole), _as_number_or_text(0, ID_MAX, "^[0-9]{1,9}$")]
"""The number of a broker or a partition."""
Port = Annotated[
    int,
    Strict(),
    Within(1, PORT_MAX),
    BeforeValidator(_whole),
    _as_number_or_text(1, PORT_MAX, _PORT_PATTERN),
]
ProducerId = Annotated[
    int,
    Strict(),
    Within(0, PRODUCER_ID_MAX),
    BeforeValidator(_whole),
    _as_number_or_text(0, PRODUCER_ID_MAX, "^[0-9]{1,18}$"),
]
BrokerName = Annotated[int | str, BeforeValidator(_broker_name), _BROKER_SCHEMA]
"""The number of a broker, also as text, or its uuid."""
Replicas = Annotated[list[BrokerName], Field(max_length=REPLICAS_MAX)]


def _documented(chars_max: int, pattern: str) -> Any:
    """Put the catalog's rules for a text into the OpenAPI schema.

    The catalog itself checks them, and says what is wrong.
    """
    return Field(json_schema_extra={"maxLength": chars_max, "pattern": pattern})


Host = Annotated[str, _documented(HOST_CHARS_MAX, "^[!-~]+$")]
Word = Annotated[str, _documented(WORD_CHARS_MAX, "^[!-~]*$")]
Rack = Annotated[str, _documented(RACK_CHARS_MAX, "^[ -~]*$")]
Text = Annotated[str, Field(max_length=1_000)]
Seconds = Annotated[float, Strict(), Field(ge=0, le=LATEST_MS // 1_000)]
"""A time in seconds since 1970."""
Echoed = Annotated[Any, Field(description="Ignored: answers have this field, so that a client may send it back.")]


class _Fields(BaseModel):
    """The fields of a request; the schema has their docstrings."""

    model_config = ConfigDict(use_attribute_docstrings=True, extra="forbid")

    @model_validator(mode="before")
    @classmethod
    def _refuse_unknown(cls, given: Any) -> Any:
        """Refuse an unknown field, with the names of the known ones, which pydantic's own error lacks."""
        if isinstance(given, dict) and (errors := unknown_fields(given, cls.model_fields)):
            raise ValidationError.from_exception_data(cls.__name__, errors)
        return given


def _example(**fields: Any) -> ConfigDict:
    """Give Swagger UI a request to offer. Without one, it fills the fields with random text."""
    return ConfigDict(json_schema_extra={"examples": [fields]})


class BrokerRequest(_Fields):
    """A broker to register."""

    model_config = _example(brokerId=1, brokerHost="localhost", brokerPort=9092)

    brokerId: Id
    brokerHost: Host
    brokerPort: Port
    securityProtocol: Word = ""
    """``PLAINTEXT`` if it is empty."""
    rackId: Rack = ""
    brokerStatus: Echoed = None
    epoch: Echoed = None
    brokerEpoch: Echoed = None
    internal_uuid: Echoed = None


class BrokerChangeRequest(_Fields):
    """What changes of a broker; what is missing or empty stays as it is."""

    model_config = _example(brokerId=1, brokerPort=9093)

    brokerId: Id
    brokerHost: Annotated[str, _documented(HOST_CHARS_MAX, "^[!-~]*$")] = ""
    brokerPort: Annotated[Port | None, BeforeValidator(_unless_empty)] = None
    securityProtocol: Word = ""
    rackId: Rack = ""
    brokerStatus: Word = ""
    epoch: Echoed = None
    brokerEpoch: Echoed = None
    internal_uuid: Echoed = None


class TopicRequest(_Fields):
    """A topic to register, with any name."""

    model_config = _example(name="orders")

    name: Annotated[str, Field(min_length=1, max_length=NAME_CHARS_MAX)]
    topicUUID: Echoed = None


class PartitionRequest(_Fields):
    """A partition to register. Brokers are named by number, by number as text, or by uuid."""

    model_config = _example(partitionId=0, topicUUID="orders", replicas=[1])

    partitionId: Id
    topicUUID: Text = ""
    """The uuid that the registration of the topic has returned, or the name of the topic."""
    replicas: Replicas = []
    ISR: Replicas | None = None
    """All replicas if it is missing."""
    removingReplicas: Replicas = []
    addingReplicas: Replicas = []
    leader: Annotated[BrokerName | None, BeforeValidator(_unless_empty)] = None
    """The first broker of ISR if it is missing or empty."""
    partitionEpoch: Id = 0
    """Ignored: a new partition has epoch 0, and each change raises it."""


class ProducerRequest(_Fields):
    """A producer to register."""

    model_config = _example(brokerId=1, producerId=7)

    brokerId: BrokerName
    producerId: ProducerId
    brokerEpoch: Id = 0
    """Ignored: it is copied from the broker."""


class ProducerSearch(_Fields):
    """Names one producer."""

    model_config = _example(brokerId=1, producerId=7)

    brokerId: BrokerName
    producerId: ProducerId | None = None
    partitionId: ProducerId | None = None
    """Another name of `producerId`, from the documentation of the older service."""
    brokerEpoch: Echoed = None


class Offset(_Fields):
    """Up to where a client knows the catalog. Without any field it knows nothing."""

    model_config = _example(revision=0)

    timestamp: Annotated[str | Seconds | None, WrapValidator(_time)] = None
    """The ``timestamp`` of an earlier answer; or another time, as text in UTC or in seconds since 1970."""
    revision: Annotated[int, Strict(), Within(0, (1 << 63) - 1)] | None = None
    """The ``revision`` of an earlier answer; more exact than a time."""
    complete: Echoed = None
    records: Echoed = None
    deleted: Echoed = None
    RegisterBrokerRecords: Echoed = None
    TopicRecord: Echoed = None
    PartitionRecord: Echoed = None
    ProducerIdsRecord: Echoed = None
    RegistrationChangeBrokerRecord: Echoed = None


def _offset_or_time(value: Any) -> Any:
    """Check an object only as an `Offset`, and all else only as its time, so that a mistake is reported once."""
    return Offset.model_validate(value) if isinstance(value, dict) else Offset(timestamp=value).timestamp


Since = Annotated[Offset | Seconds | str | None, BeforeValidator(_offset_or_time)]
"""The body of a request for changes."""

_SPELLINGS = {
    "broker_id": "brokerId",
    "host": "brokerHost",
    "port": "brokerPort",
    "security_protocol": "securityProtocol",
    "rack_id": "rackId",
    "status": "brokerStatus",
    "isr": "ISR",
    "removing_replicas": "removingReplicas",
    "adding_replicas": "addingReplicas",
}
"""The fields that the catalog's refusals name, each with its name in this API."""
_CATALOG_FIELD = re.compile(rf"(?<!zraft )\b({'|'.join(_SPELLINGS)})\b")


def with_api_fields(refusal: str) -> str:
    """Return a refusal of the catalog with its fields spelled as in this API."""
    if refusal.startswith(("topic ", "broker ")):  # It names no field, but a record, which may be called "host".
        return refusal
    return _CATALOG_FIELD.sub(lambda field: _SPELLINGS[field[0]], refusal)


# -- records -----------------------------------------------------------------------------------------------------------


class BrokerRecord(TypedDict):
    """A broker, or a change of it, as the API shows it."""

    brokerId: int
    brokerHost: str
    brokerPort: int
    securityProtocol: str
    rackId: str
    brokerStatus: str
    epoch: int
    internal_uuid: str


class TopicRecord(TypedDict):
    """A topic as the API shows it, with the name that was sent."""

    name: str
    topicUUID: str


class PartitionRecord(TypedDict):
    """A partition as the API shows it: replicas and leader as text, the other brokers as numbers."""

    partitionId: int
    topicUUID: str
    replicas: list[str]
    ISR: list[int]
    removingReplicas: list[int]
    addingReplicas: list[int]
    leader: str
    partitionEpoch: int


class ProducerRecord(TypedDict):
    """A producer as the API shows it; its broker is named by uuid."""

    brokerId: str
    brokerEpoch: int
    producerId: int


def _broker(broker: Broker | RegistrationChange) -> BrokerRecord:
    return {
        "brokerId": broker.broker_id,
        "brokerHost": broker.host,
        "brokerPort": broker.port,
        "securityProtocol": broker.security_protocol,
        "rackId": broker.rack_id,
        "brokerStatus": broker.status,
        "epoch": broker.epoch,
        "internal_uuid": broker.uuid if isinstance(broker, Broker) else broker.broker_uuid,
    }


def _topic(topic: Topic) -> TopicRecord:
    return {"name": sent(topic.name), "topicUUID": topic.uuid}


def _partition(partition: Partition) -> PartitionRecord:
    return {
        "partitionId": partition.partition_id,
        "topicUUID": partition.topic_uuid,
        "replicas": [str(broker) for broker in partition.replicas],
        "ISR": list(partition.isr),
        "removingReplicas": list(partition.removing_replicas),
        "addingReplicas": list(partition.adding_replicas),
        "leader": "" if partition.leader is None else str(partition.leader),
        "partitionEpoch": partition.partition_epoch,
    }


def _producer(producer: Producer) -> ProducerRecord:
    return {
        "brokerId": producer.broker_uuid,
        "brokerEpoch": producer.broker_epoch,
        "producerId": producer.producer_id,
    }


SECTIONS: dict[type[Record], str] = {
    Broker: "RegisterBrokerRecords",
    Topic: "TopicRecord",
    Partition: "PartitionRecord",
    Producer: "ProducerIdsRecord",
    RegistrationChange: "RegistrationChangeBrokerRecord",
}
"""The section of each kind of record in a fetch of everything."""
_FORMS: dict[type[Record], Callable[[Any], Any]] = {
    Broker: _broker,
    Topic: _topic,
    Partition: _partition,
    Producer: _producer,
    RegistrationChange: _broker,
}


def form(record: Record) -> Any:
    """Return a record as the API shows it: one of the types above."""
    return _FORMS[type(record)](record)

"""The exact codec of a `Replicated` class: a value round-trips, in type and value, or is `Refused` with its path.

**Columns.** A Python call for each value would make a snapshot ten times slower than MessagePack. So the values are
grouped by their *place*, which is the part of the annotation that describes them: ``dict[str, int]`` has one place for
the dict, one for its keys and one for its values. All values of a place are written together, as one `Column`. A list
of a million records is a column of one length, a column of records, and a column for each field. A column of several
types is split by type. Columns follow each other breadth first, so nothing recurses. Together they form a *table*.

**Classes.** A column names its built-in type itself. A user's class comes only from the annotation of the place: the
annotated class, or one of its subclasses by name. So received data imports nothing. Under `Any`, a snapshot names the
classes that the user's modules have. Any other record is *flattened* to a dict, which the caller reports as a warning.

**Shared objects** are written at each of their places, and `Links` say which of the copies are one object. Digests
ignore the links, since these can differ between healthy nodes: two fields that refer to the same constant of a module
may be separate objects on a node that has read them from a snapshot. If the copies would be most of the table, `graph`
writes each large object once. `merkle` gives both forms one digest.

**`__post_init__`** runs when a record is read, for the attributes that it derives. Then all fields are set to their
stored values again. If `__post_init__` would not give an attribute the value that it has, the attribute is stored like
a field. No validator of pydantic runs, so old data still loads after a validator has become stricter.

Reading order:

1. `shapes`: what an annotation accepts. `records`: access to the fields of any kind of record.
2. `table`: the format. `scalars`: the columns of scalar values.
3. `convert`: makes arguments fit their annotations.
4. `writer` and `graph` encode values. `sharing` finds shared objects and cycles for them.
5. `columns` traverses encoded columns, for `reader`, which decodes them, and for `merkle`, which hashes them.
6. `checked` writes a value, reads it back, and compares the two with `compare`. That module knows neither annotations
   nor the format, so it is an independent check. `doubts` finds the values whose copy no comparison can verify.

`trampoline` lets `convert` and `graph` recurse into values of any depth.
"""

"""The exact codec of a `Replicated` class: a value round-trips, in type and value, or is `Refused` with its path.

**Columns.** A Python call for each value would make a snapshot ten times slower than MessagePack. So all values at
one place of an annotation are written together, as one `Column`. A list of a million records is a column of one length,
a column of records, and a column for each field. A column of several types is split by type. Columns follow each other
breadth first, so nothing recurses.

**Classes.** A column names its built-in type itself. A user's class comes only from the annotation of the place: the
annotated class, or one of its subclasses by name. So received data imports nothing. Under `Any` there is no class to
pick, and a record is *flattened* to a dict, which the caller reports as a warning.

**Shared objects** are written at each of their places, and `Links` say which of the copies are one object. The links
stay out of digests, since a restart changes whether a value is one object with a constant of the module. If the copies
would be most of the table, `graph` writes each large object once. `merkle` gives both forms one digest.

**`__post_init__`** runs when a record is read, for the attributes that it derives. Then all fields are set to their
stored values again. An attribute that it does not derive with its original value is stored like a field. No validator
of pydantic runs, so old data still loads after a validator has become stricter.

Reading order:

1. `shapes`: what an annotation accepts. `records`: access to the fields of any kind of record.
2. `table`: the format. `scalars`: the columns of scalar values.
3. `convert`: makes arguments fit their annotations.
4. `writer` and `graph` encode values. `sharing` finds shared objects and cycles for them.
5. `columns` traverses encoded columns, for `reader`, which decodes them, and for `merkle`, which hashes them.
6. `compare`: the backstop, which knows neither annotations nor format. `checked` writes, reads back and compares.
   `doubts` finds what no comparison can judge.

`trampoline` lets `convert` and `graph` recurse into values of any depth.
"""

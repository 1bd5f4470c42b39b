"""Prints all cells of the keyspace shop with pycassa. The arguments are an address and a superuser's password."""
import sys

import pycassa

login = {"username": "cassandra", "password": sys.argv[2]}
pool = pycassa.ConnectionPool("shop", [sys.argv[1]], credentials=login, timeout=60, pool_size=1)


class Family(pycassa.ColumnFamily):
    def _load_validation_classes(self):
        # Cassandra 3.11 lists the internal columns of super column families, which pycassa cannot decode.
        if self.super:
            self._cfdef.column_metadata = {}
        pycassa.ColumnFamily._load_validation_classes(self)


for name in sorted(pool.execute("get_keyspace_description")):
    family = Family(pool, name, autopack_values=False, read_consistency_level=pycassa.ConsistencyLevel.QUORUM)
    d = family._cfdef
    print name, d.column_type, d.comparator_type, d.subcomparator_type, d.key_validation_class
    print d.default_validation_class, sorted((n, c.validation_class, c.index_name) for n, c in d.column_metadata.items())
    for key, columns in family.get_range(column_count=10000, buffer_size=5, include_timestamp=True, include_ttl=True):
        for column in columns.items():
            print name, repr(key), column
    for column, definition in d.column_metadata.items():
        if definition.index_name:
            zero = pycassa.create_index_expression(family._unpack_name(column), "\0" * 8)
            print name, "index", [key for key, _ in family.get_indexed_slices(pycassa.create_index_clause([zero]))]

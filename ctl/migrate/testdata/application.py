"""application.py STEP HOST [CA] is the client of TestThroughProxy. It counts its rows in the file "rows"."""
import faulthandler
import itertools
import os
import pathlib
import ssl
import sys
import time
from concurrent.futures import ThreadPoolExecutor

from cassandra import InvalidRequest
from cassandra.auth import PlainTextAuthProvider
from cassandra.cluster import Cluster

faulthandler.dump_traceback_later(300, exit=True)  # a step that stalls fails with the stacks of its threads
step, host, *ca = sys.argv[1:]
counter = pathlib.Path("rows")
rows = int(counter.read_text()) if counter.exists() else 0


def connect(role="app", password="secret"):
    tls = None
    if ca:
        tls = ssl.create_default_context(cafile=ca[0])
        tls.check_hostname = False
    # Without protocol_version, the driver begins with versions that neither cluster supports.
    session = Cluster([host], ssl_context=tls, auth_provider=PlainTextAuthProvider(role, password), connect_timeout=60,
                      control_connection_timeout=60, schema_metadata_enabled=False).connect()
    session.default_timeout = 60
    return session


def write(session, more, pause=0.0):
    global rows
    insert = session.prepare("INSERT INTO shop.orders (k, v, card) VALUES (?, 1, 'secret')")
    append = session.prepare("UPDATE shop.log SET v = 1, l = l + [7] WHERE k = ?")
    while more():
        session.execute(insert, [rows])
        session.execute(append, [rows])
        rows += 1
        time.sleep(pause)
    counter.write_text(str(rows))


def check(session):
    for table in "orders", "log", "orders_by_v", "log_by_v":
        keys = sorted(row.k for row in session.execute(session.prepare(f"SELECT k FROM shop.{table}")))
        assert keys == list(range(rows)), f"{table} has {len(keys)} of {rows} rows"
    assert all(row.l == [7] for row in session.execute("SELECT l FROM shop.log"))


def write_until_outage(session, first, stride):
    """Returns the keys whose writes were acknowledged. Creates the file "loaded" once there are some."""
    insert = session.prepare("INSERT INTO shop.orders (k, v, card) VALUES (?, 2, 'secret')")
    append = session.prepare("UPDATE shop.log SET v = 2, l = l + [7] WHERE k = ?")
    acknowledged = []
    for key in itertools.count(first, stride):
        try:
            session.execute(insert, [key], timeout=20)
            session.execute(append, [key], timeout=20)
        except Exception:
            if not os.path.exists("killing"):
                raise
            return acknowledged
        acknowledged.append(key)
        if len(acknowledged) == 30:
            pathlib.Path("loaded").touch()


if step == "login":
    connect("cassandra", "cassandra")
elif step == "create":
    admin = connect("cassandra", "cassandra")
    view = ("CREATE MATERIALIZED VIEW shop.{0}_by_v AS SELECT k, v FROM shop.{0} "
            "WHERE v IS NOT NULL AND k IS NOT NULL PRIMARY KEY (v, k)")
    for statement in (
        "CREATE KEYSPACE shop WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1}",
        "CREATE TABLE shop.orders (k int PRIMARY KEY, v int, card text MASKED WITH mask_inner(1, null, '#'))",
        "CREATE TABLE shop.log (k int PRIMARY KEY, v int, l list<int>)",
        "CREATE INDEX ON shop.orders (v) USING 'sai'", "CREATE INDEX ON shop.log (l)",
        view.format("orders"), view.format("log"),
        "CREATE ROLE app WITH LOGIN = true AND PASSWORD = 'secret'", "GRANT ALL ON KEYSPACE shop TO app",
        "GRANT SELECT ON shop.log_by_v TO app",
    ):
        admin.execute(statement)
    write(admin, lambda: rows < 200)
elif step == "connect":
    for _ in range(40):
        connect().cluster.shutdown()
    app = connect()
    check(app)
    try:
        app.execute("UPDATE shop.log SET l[0] = 7 WHERE k = 0")
        sys.exit("an element of an old list can be set, although the guide says otherwise")
    except InvalidRequest:
        pass
elif step == "write":
    write(connect(), lambda: not os.path.exists("pause"), 0.05)
elif step == "resume":
    app, end = connect(), rows + 20
    check(app)
    app.execute("UPDATE shop.log SET l[0] = 7 WHERE k = 0")
    write(app, lambda: rows < end)
elif step == "outage":
    app, writers = connect(), 8
    with ThreadPoolExecutor(writers) as pool:
        results = pool.map(lambda i: write_until_outage(app, rows + i, writers), range(writers))
        pathlib.Path("acknowledged").write_text(" ".join(str(key) for keys in results for key in keys))
elif step == "back":
    app = connect()
    last = set(map(int, pathlib.Path("acknowledged").read_text().split()))
    want = last | set(range(rows))
    assert last, "no write was acknowledged before the outage"
    orders = {row.k for row in app.execute("SELECT k FROM shop.orders")}
    log = {row.k for row in app.execute("SELECT k, l FROM shop.log") if row.l == [7]}
    assert want <= orders & log, f"Cassandra lacks the acknowledged writes {sorted(want - (orders & log))}"
    print("Cassandra has all", len(last), "keys that were acknowledged before the outage")
    rows = max(orders) + 1
    end = rows + 20
    write(app, lambda: rows < end)
else:
    check(connect())
print(rows, "rows")

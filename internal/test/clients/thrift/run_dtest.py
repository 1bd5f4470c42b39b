"""Runs thrift_test.py from the checkout of cassandra-dtest in argv[1] against a running node, without ccm."""
import shutil
import sys
import types
from unittest import mock

import pytest
from cassandra.cluster import Cluster

shutil.copy(sys.argv[1] + "/thrift_test.py", ".")  # away from dtest's conftest.py
sys.path.append(sys.argv[1])
driver = Cluster(schema_metadata_enabled=False)
admin = driver.connect()


class Tester:
    """Checks of the log, and nodetool, do nothing."""

    cluster = mock.Mock(**{"version.return_value": "3.11", "nodelist.return_value": [
        mock.Mock(**{"grep_log.return_value": []})]})
    dtest_config = types.SimpleNamespace(use_vnodes=False)

    def patient_cql_connection(self, node):
        return driver.connect()


class Fixtures:
    @pytest.fixture
    def dtest_config(self):
        return Tester.dtest_config

    @pytest.fixture
    def fixture_dtest_setup(self):
        for name, in list(admin.execute("SELECT keyspace_name FROM system_schema.keyspaces")):
            if not name.startswith("system"):
                admin.execute('DROP KEYSPACE "%s"' % name, timeout=60)
        return Tester


sys.modules.update({"dtest": types.SimpleNamespace(Tester=Tester), "dtest_setup_overrides": mock.Mock(),
                    "tools.misc": mock.Mock()})
pytest.main(["-q", "--tb=short", "--disable-warnings", "--junitxml=report.xml", "thrift_test.py"], plugins=[Fixtures()])

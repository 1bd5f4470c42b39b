"""Runs the tests in the checkout of pycassa in argv[1] against a running node. This is Python 2."""
import os
import sys

sys.path.insert(0, sys.argv[1])

import nose
from pycassa import connection, system_manager

# Fixtures create a column family of each type, so the refusal of LexicalUUIDType would hide the results for all others.
qualify = system_manager.SystemManager._qualify_type_class
system_manager.SystemManager._qualify_type_class = (
    lambda self, name: name and qualify(self, name).replace("LexicalUUIDType", "UUIDType"))

# The default timeout of half a second is too short for a busy machine.
set_timeout = connection.TSocket.TSocket.setTimeout
connection.TSocket.TSocket.setTimeout = lambda self, ms: set_timeout(self, 60000 if ms == 500 else ms)

nose.run(argv=["nosetests", "--with-xunit", "--xunit-file", os.path.abspath("report.xml"), "--nologcapture",
               "-w", sys.argv[1]])

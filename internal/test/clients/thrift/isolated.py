"""Usage: isolated.py AGENT DIRECTORY COMMAND...

Runs a command beside a node that has the default ports. It must be process 1 of new PID and network namespaces, so the
node ends with it.
"""
import fcntl
import os
import socket
import struct
import subprocess
import sys
import time

assert os.getpid() == 1, "run this with unshare --pid --net --fork"
SIOCSIFFLAGS, IFF_UP = 0x8914, 1
fcntl.ioctl(socket.socket(), SIOCSIFFLAGS, struct.pack("16sH22x", b"lo", IFF_UP))

agent, directory, *command = sys.argv[1:]
node = subprocess.Popen([agent, "--config", directory + "/helenus.yaml"], env={}, stderr=open(directory + "/log", "w"))
while "Startup complete" not in (log := open(directory + "/log").read()):
    assert node.poll() is None, log
    time.sleep(0.1)
subprocess.run(command, cwd=directory)  # the caller reads its report
assert node.poll() is None, open(directory + "/log").read()

// Package machine gives tests hosts on which the commands of the documentation run as they are written.
//
// A Machine is a host of a netns.Network, with an address in 10.0.0.0/24 and both programs on its PATH. A server also
// has its own /etc, /var/lib and /run, and the user that the OS packages create. There is no systemd, so the test
// starts the agent. The package needs Linux, root, and mount and setpriv from util-linux.
package machine

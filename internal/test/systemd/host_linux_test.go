package systemd

import "testing"

// cloud-init runs once, and what it wrote survives a reboot while /run does not.
func TestUserDataAndReboot(t *testing.T) {
	h := New(t, 1)[0]
	h.SetUserData("#cloud-config\nruncmd:\n  - echo ran | tee -a /root/count /run/count\n")
	h.Boot()
	h.AwaitStartup()
	h.Run("test -e /run/count")
	h.Reboot()
	h.AwaitStartup()
	if out := h.Run("test ! -e /run/count; cat count"); out != "ran" {
		t.Errorf("count: %q", out)
	}
}

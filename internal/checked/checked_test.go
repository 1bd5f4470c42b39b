package checked

import "testing"

func TestPoolDetectsSecondRelease(t *testing.T) {
	p := Pool{New: func() any { return new(int) }}
	x := p.Get()
	p.Put(x)
	if enabled && p.Get() == x {
		t.Error("the object was reused at once, which would hide a second release")
	}
	defer func() {
		if caught := recover(); (caught != nil) != enabled {
			t.Errorf("enabled=%v, second release: %v", enabled, caught)
		}
	}()
	p.Put(x)
}

func TestPoisonFollowsTheBuildTag(t *testing.T) {
	b := make([]byte, 2)
	Poison(b[:1])
	if (b[1] == PoisonByte) != enabled {
		t.Errorf("enabled=%v, buffer %x", enabled, b)
	}
}

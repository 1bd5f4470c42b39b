package coord

import "testing"

func TestGoRacesWithWait(t *testing.T) {
	var g goroutines
	for range 20_000 {
		done := false
		g.Go(func() {
			go g.Go(func() {})
			done = true
		})
		g.Wait()
		if !done {
			t.Fatal("Wait returned early")
		}
	}
}

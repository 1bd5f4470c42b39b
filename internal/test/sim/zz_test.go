package sim

import (
	"fmt"
	"os"
	"strconv"
)

func debugEvents(s *Sim) {
	n, _ := strconv.Atoi(os.Getenv("DBG"))
	if n == 0 {
		return
	}
	s.After = func(e string) {
		if s.Events%20000 < 2 {
			fmt.Printf("%d %v %.150s\n", s.Events, s.Elapsed(), e)
		}
		if s.Events == n {
			for _, n := range s.nodes {
				os.WriteFile("/tmp/s/log."+n.name, []byte(n.Log()), 0o644)
			}
			os.WriteFile("/tmp/s/trace", []byte(s.Trace()), 0o644)
			os.Exit(1)
		}
	}
}

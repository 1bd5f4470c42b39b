package console

import (
	"fmt"
	"slices"

	"helenus/internal/adminapi/report"
	"helenus/internal/checked"
)

// hues is the number of node colors in console.css.
const hues = 12

// palette gives each member a color, which it keeps on all pages while others join and leave. The zero value is ready
// to use.
type palette struct {
	mu       checked.Mutex
	byHostID map[string]int
}

// of returns the CSS class of each member, by host ID. A new member gets the color that the fewest others have.
func (p *palette) of(members []report.Member) map[string]string {
	p.mu.Lock()
	defer p.mu.Unlock()

	uses := make([]int, hues)
	for _, m := range members {
		if hue, ok := p.byHostID[m.HostID]; ok {
			uses[hue]++
		}
	}

	current := map[string]int{}
	classes := map[string]string{}
	for _, m := range members {
		hue, ok := p.byHostID[m.HostID]
		if !ok {
			hue = slices.Index(uses, slices.Min(uses))
			uses[hue]++
		}
		current[m.HostID] = hue
		classes[m.HostID] = fmt.Sprint("n", hue)
	}
	p.byHostID = current
	return classes
}

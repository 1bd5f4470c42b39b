package backup

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"helenus/agent/backup/chain"
	"helenus/internal/cql/schema"
	"helenus/internal/token"
)

func TestLateBaseBackups(t *testing.T) {
	const interval = 24 * time.Hour
	table := &schema.Table{Keyspace: "ks", Name: "t"}
	uploadSlowly := func(u *uploader, step int64) { u.noteLeft(&pendingBase{}, 1000-step) }
	startOver := func(u *uploader, step int64) { u.noteLeft(&pendingBase{}, 1000-step%2) }
	publishRange := func(u *uploader, _ int64) {
		u.notePublishedLocked(&pendingBase{Base: chain.Base{Range: token.Range{Right: token.Token{Prefix: 1}}}})
	}

	for name, c := range map[string]struct {
		every10Minutes func(u *uploader, step int64)
		lasts          time.Duration
		baseAge        time.Duration // at the start; negative if there is no base backup
		want           string
	}{
		"idle":                          {lasts: interval},
		"a slow upload":                 {uploadSlowly, 12 * time.Hour, interval, ""},
		"an upload that takes too long": {uploadSlowly, 25 * time.Hour, interval, "due for 25h"},
		"passes that start over":        {startOver, time.Hour, 0, "no progress for 50m"},
		"one range after the other":     {publishRange, time.Hour, 0, ""},
		"a node that was down":          {lasts: time.Hour, baseAge: 9 * interval},
		"a first one that never ends":   {lasts: 25 * time.Hour, baseAge: -1, want: "due for 25h"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				u := &uploader{began: time.Now(), schedules: map[schema.TableID]*tableSchedule{}}
				oldest := &chain.Base{Second: time.Now().Add(-c.baseAge).Unix()}
				if c.baseAge < 0 {
					oldest = nil
					u.scheduleOf(table.ID).update(chain.Coverage{Uncovered: []token.Range{token.Whole()}})
				}
				for step := range int64(c.lasts / (10 * time.Minute)) {
					if c.every10Minutes != nil {
						c.every10Minutes(u, step)
					}
					time.Sleep(10 * time.Minute)
				}

				err := u.checkLatenessLocked(table, oldest, time.Now().Unix(), interval)
				if (err == nil) != (c.want == "") || !strings.Contains(fmt.Sprint(err), c.want) {
					t.Errorf("got %v, want %q", err, c.want)
				}
			})
		})
	}
}

package repair

import (
	"fmt"
	"strings"
	"testing"

	"helenus/internal/pause"
	"helenus/internal/vfs"
	"helenus/internal/vfs/vfstest"
)

// restartCase is what happens between two repairs, around the restart of one node.
type restartCase struct {
	name  string
	while func(c *nodes, disk *vfstest.Mem) // the node is down
	log   string                            // written before, and in no file
	merge bool                              // the files are merged before
	reads bool
}

// After a restart, a repair reads no unchanged data and misses no changed data.
func TestHashCacheSurvivesRestart(t *testing.T) {
	for _, test := range []restartCase{
		{name: "nothing has changed"},
		{name: "files were merged since the hashes were written", merge: true},
		{name: "a row in the commit log", log: "partition 2\nrow 2 live=9 v=new@9", reads: true},
		{name: "files are gone", reads: true, while: func(c *nodes, disk *vfstest.Mem) {
			removed := 0
			for _, name := range filesOf(c, disk) {
				if err := disk.Remove(name); err != nil {
					c.Error(err)
				}
				removed++
			}
			if removed == 0 {
				c.Error("there are no files")
			}
		}},
		{name: "the file of hashes is damaged", reads: true, while: func(c *nodes, disk *vfstest.Mem) {
			text, err := vfs.ReadFile(disk, "/data/hashes", 1<<20)
			if err != nil {
				c.Fatal(err)
			}
			text[len(text)/2]++
			if err := vfs.WriteFile(disk, "/data/hashes", text); err != nil {
				c.Fatal(err)
			}
		}},
	} {
		t.Run(test.name, func(t *testing.T) { run(t, 3, test.play) })
	}
}

// play checks what the restarted node reads in the second repair.
func (test restartCase) play(c *nodes) {
	for i, n := range c.all {
		for k := range 5 { // one more does not change the plan of the repair
			c.put(i, fmt.Sprintf("partition %d\nrow 1 live=5 v=x@5", k))
		}
		if err := n.store.FlushAll(c.Context()); err != nil {
			c.Fatal(err)
		}
	}
	c.repair(0, c.session())
	pause.For(c.Context(), saveDelay)
	saved, err := vfs.ReadFile(c.all[1].fs, "/data/hashes", 1<<20)
	if err != nil {
		c.Fatal(err)
	}
	if test.merge {
		if err := c.all[1].store.Compact(c.Context(), c.def.ID); err != nil {
			c.Fatal(err)
		}
	}
	if test.log != "" {
		c.put(1, test.log)
	}
	c.all[1].dead.Store(true)
	c.net.Break(c.all[1].target.Addr.Addr())
	c.all[1].end(c)
	if test.log != "" { // as a kill leaves it
		if err := vfs.WriteFile(c.all[1].fs, "/data/hashes", saved); err != nil {
			c.Fatal(err)
		}
	}
	if test.while != nil {
		test.while(c, c.all[1].fs)
	}
	c.restart(1, c.all[1].fs)
	c.repair(0, c.session())
	read, known := c.all[1].repairs.stats.HashedBytes.Load(), c.all[1].repairs.stats.KnownBytes.Load()
	if !test.reads && read > 0 || known > 0 == test.reads {
		c.Errorf("after the restart %d bytes were read, %d not", read, known)
	}
	for i := range c.all {
		if c.content(i) != c.content(0) || c.content(i) == "" {
			c.Errorf("replica %d differs", i)
		}
	}
}

// filesOf lists the table's files.
func filesOf(c *nodes, disk *vfstest.Mem) (out []string) {
	for _, dir := range c.all[1].store.DataDirs(c.def.ID) {
		names, err := disk.List(dir)
		if err != nil {
			c.Fatal(err)
		}
		for _, name := range names {
			if strings.Contains(name, "-big-") {
				out = append(out, dir+"/"+name)
			}
		}
	}
	return out
}

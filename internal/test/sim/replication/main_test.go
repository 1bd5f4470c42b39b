package replication

import (
	"testing"

	"helenus/internal/test/sim"
)

func TestMain(m *testing.M) { sim.Main(m) }

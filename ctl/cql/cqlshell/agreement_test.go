package cqlshell

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"helenus/internal/cql/client"
)

// laggingCluster has a peer without a schema version, and one that gets the new version at a certain time.
type laggingCluster struct{ agreesAt time.Time }

func (c laggingCluster) QueryRecords(_ context.Context, text string) ([]client.Record, error) {
	switch {
	case strings.HasSuffix(text, "system.local"):
		return []client.Record{{"schema_version": "new"}}, nil
	case time.Now().Before(c.agreesAt):
		return []client.Record{{}, {"schema_version": "old"}}, nil
	}
	return []client.Record{{}, {"schema_version": "new"}}, nil
}

func TestAwaitSchemaAgreement(t *testing.T) {
	for lag, want := range map[time.Duration]error{0: nil, time.Second: nil, time.Hour: errSchemaMismatch} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			err := awaitSchemaAgreement(t.Context(), laggingCluster{agreesAt: began.Add(lag)})
			if took := time.Since(began); !errors.Is(err, want) || took != min(lag, agreementMax) {
				t.Errorf("a peer lags by %v: got %v after %v", lag, err, took)
			}
		})
	}
}

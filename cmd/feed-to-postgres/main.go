// Command feed-to-postgres keeps an exact copy of a changefeed's tables in PostgreSQL. It is the reference consumer for
// docs/format/changefeed-events.md, and no part of a release. Package mirror has its decisions. Create its feed
// with --consumer full.
//
// It stores its offsets with the rows, so it can be killed at any time. It exits after any error of PostgreSQL.
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"strings"
	"syscall"

	"helenus/cmd/feed-to-postgres/mirror"
)

func main() {
	brokers := flag.String("brokers", "", "Read from these Kafka `brokers`, as HOST:PORT[,HOST:PORT...]")
	prefix := flag.String("prefix", "", "Read the topics of the feed with this topic `prefix`")
	database := flag.String(
		"to",
		"",
		"Write to the PostgreSQL database at this `URL`; PGPASSWORD may have the password",
	)
	skipLost := flag.Bool("skip-lost", false, "Go on if Kafka has deleted records; run ctl feed scan afterwards")
	flag.Parse()
	if *brokers == "" || *prefix == "" || *database == "" || flag.NArg() > 0 {
		flag.Usage()
		os.Exit(2)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, strings.Split(*brokers, ","), *prefix, *database, *skipLost)
	interrupted := ctx.Err() != nil
	stop()
	if !interrupted {
		fmt.Fprintln(os.Stderr, "feed-to-postgres:", err)
		os.Exit(1)
	}
}

// run returns only after an error, or when ctx is done.
func run(ctx context.Context, brokers []string, prefix, url string, skipLost bool) error {
	db, progress, err := openDatabase(ctx, url, mirror.NewProgress(prefix))
	if err != nil {
		return fmt.Errorf("open the database: %w", err)
	}
	defer func() { _ = db.conn.Close(ctx) }() // an open transaction is rolled back anyway
	m := &mirror.Mirror{Progress: progress, SkipLost: skipLost}
	topics, err := newReader(brokers, m)
	if err != nil {
		return err
	}
	defer topics.client.Close()
	for {
		records, err := topics.poll(ctx)
		if err != nil {
			return fmt.Errorf("read from Kafka: %w", err)
		}
		if err := db.apply(ctx, m, records); err != nil {
			return fmt.Errorf("apply events: %w", err)
		}
	}
}

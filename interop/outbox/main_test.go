// Package outbox_test tests recipes/outbox on real PostgreSQL and MariaDB servers.
package outbox_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"testing"

	"github.com/go-sql-driver/mysql"
	"go.uber.org/goleak"

	"github.com/latchkey-go/latchkey/interop/harness"
	"github.com/latchkey-go/latchkey/interop/internal/database"
)

var kinds = []database.Kind{database.PostgreSQL, database.MariaDB}

// The servers of the tests that neither stop nor fill them.
var (
	sharedCluster *harness.Cluster
	sharedServers = map[database.Kind]*database.Server{}
)

func TestMain(m *testing.M) {
	if err := run(m); err != nil {
		fmt.Fprintln(os.Stderr, "outbox:", err)
		os.Exit(1)
	}
}

func run(m *testing.M) error {
	if err := mysql.SetLogger(&mysql.NopLogger{}); err != nil {
		return err
	}
	if config := os.Getenv(relayVariable); config != "" {
		return relayMain(config)
	}
	if err := startShared(context.Background()); err != nil {
		return errors.Join(err, stopShared())
	}
	m.Run()
	// GORM never stops the goroutine of its statement cache.
	gormCache := goleak.IgnoreTopFunction("gorm.io/gorm/internal/lru.NewLRU[...].func1")
	return errors.Join(stopShared(), goleak.Find(gormCache))
}

func startShared(ctx context.Context) error {
	err := harness.BuildAll(ctx)
	if err != nil {
		return err
	}
	sharedCluster, err = harness.Start(ctx, harness.Config{Kind: harness.Latchkey})
	if err != nil {
		return err
	}
	for _, kind := range kinds {
		server, err := database.Start(ctx, database.Config{Kind: kind, Settings: []string{"max_connections=500"}})
		if errors.Is(err, database.ErrNotInstalled) {
			continue // each test reports it
		}
		if err != nil {
			return err
		}
		sharedServers[kind] = server
	}
	return nil
}

func stopShared() error {
	var errs []error
	if sharedCluster != nil {
		errs = append(errs, sharedCluster.Close())
	}
	for _, server := range sharedServers {
		errs = append(errs, server.Stop())
	}
	return errors.Join(errs...)
}

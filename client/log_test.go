package client

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/logtest"
)

// warningsOf returns the warnings that a client logs while f uses it.
func warningsOf(t *testing.T, f func(context.Context, *Client) error) string {
	var log logtest.Recorder
	logged := func(cfg *Config) {
		cfg.Logger = log.Logger(slog.LevelWarn)
	}
	var err error
	inBubble(t, 1, logged, func(ctx context.Context, _ *fakeCluster, c *Client) { err = f(ctx, c) })
	require.NoError(t, err)
	return log.String()
}

func TestTTLWithoutAUnitIsLogged(t *testing.T) {
	for ttl, warns := range map[time.Duration]bool{0: true, 3600: true, time.Second / 2: false} {
		log := warningsOf(t, func(ctx context.Context, c *Client) error {
			_, err := c.Grant(ctx, ttl)
			return err
		})
		require.Equal(t, warns, strings.Contains(log, "shortest TTL"), ttl)
	}
}

func TestDroppedFieldIsLogged(t *testing.T) {
	type user struct{ Name string }
	for stored, warns := range map[string]bool{`{"Name":"a","Mail":"b"}`: true, `{"name":"a"}`: false, "": false} {
		log := warningsOf(t, func(ctx context.Context, c *Client) error {
			if stored != "" {
				if _, err := c.Put(ctx, "users/k", []byte(stored)); err != nil {
					return err
				}
			}
			_, err := NewTyped[user](c, "users/").Update(ctx, "k", func(u user, _ bool) (user, error) { return u, nil })
			return err
		})
		require.Equal(t, warns, strings.Contains(log, "dropped a stored field"), stored)
	}
}

// computedField writes a field that it does not read.
type computedField struct{}

func (computedField) MarshalJSON() ([]byte, error) { return []byte(`{"kind":"user"}`), nil }

func TestComputedFieldIsNotLogged(t *testing.T) {
	require.Empty(t, warningsOf(t, func(ctx context.Context, c *Client) error {
		users := NewTyped[computedField](c, "users/")
		if _, err := users.Put(ctx, "k", computedField{}); err != nil {
			return err
		}
		_, err := users.Update(ctx, "k", func(v computedField, _ bool) (computedField, error) { return v, nil })
		return err
	}))
}

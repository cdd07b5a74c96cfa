//go:build integration

package main

import (
	"bytes"
	"context"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/latchkey-go/latchkey/internal/testing/testrun"
)

func TestMain(m *testing.M) {
	testrun.Quiet()
	testrun.TempInMemory()
	goleak.VerifyTestMain(m)
}

// The whole tour, as `go run ./examples/tour` shows it.
func TestTour(t *testing.T) {
	var out bytes.Buffer
	err := run(t.Context(), &out)
	require.NoError(t, err, out.String())
	for _, line := range []string{
		"and is killed", "the lock is lost", "the store refuses", "joined the others",
		"No write was lost", "Tokens only grew", "Nobody overlapped", "Every member has every record",
	} {
		require.Contains(t, out.String(), line)
	}
	require.LessOrEqual(t, strings.Count(out.String(), "\n"), 50)

	readme, err := os.ReadFile("../../README.md")
	require.NoError(t, err)
	_, shown, found := strings.Cut(out.String(), "Was it right?")
	require.True(t, found)
	require.Contains(t, outline(string(readme)), outline(shown), "the README shows another verdict")
}

// outline removes what differs between runs: numbers, durations, names and padding.
func outline(text string) string {
	varying := regexp.MustCompile(`\d[\d.ms]*|\b(red|green|blue|ann|bob|cid|dot)\b| `)
	return varying.ReplaceAllString(text, "")
}

// Whoever interrupts it gets an error, and nothing is left behind.
func TestTourEndsEarly(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	require.ErrorIs(t, run(ctx, &bytes.Buffer{}), context.Canceled)
}

// interrupter is an output that calls cancel at a line with the given text.
type interrupter struct {
	text   string
	cancel context.CancelFunc
}

func (w interrupter) Write(line []byte) (int, error) {
	if strings.Contains(string(line), w.text) {
		w.cancel()
	}
	return len(line), nil
}

func TestInterruptedTourCleansUp(t *testing.T) {
	for _, text := range []string{"barrier.go", "and is killed", "her network fails"} {
		t.Run(text, func(t *testing.T) {
			dir := t.TempDir()
			t.Setenv("TMPDIR", dir)
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			require.ErrorIs(t, run(ctx, interrupter{text, cancel}), context.Canceled)
			left, err := os.ReadDir(dir)
			require.NoError(t, err)
			require.Empty(t, left)
		})
	}
}

package main

import (
	"bytes"
	"context"
	"fmt"
	"os/exec"
	"strings"
	"time"

	"github.com/latchkey-go/latchkey/interop/harness"
)

// measurePushLines runs the command with lines of 64 bytes, and notes what it takes from its start to its exit.
func measurePushLines(ctx context.Context, s *scaleRun) error {
	program, err := harness.Build(ctx, harness.ToolLatchkey)
	if err != nil {
		return err
	}
	lines := s.number(100_000)
	var input, ids, messages bytes.Buffer
	for i := range lines {
		fmt.Fprintf(&input, "%064d\n", i)
	}
	push := exec.CommandContext(ctx, program, "queue", "push", "lines", "--lines", "--endpoints="+strings.Join(s.cluster.Endpoints(), ","))
	push.Stdin = &input
	push.Stdout = &ids
	push.Stderr = &messages

	before, err := s.conns[0].Get(ctx, "any")
	if err != nil {
		return err
	}
	began := time.Now()
	if err := push.Run(); err != nil {
		return fmt.Errorf("queue push: %w: %s", err, &messages)
	}
	took := time.Since(began)
	if printed := bytes.Count(ids.Bytes(), []byte("\n")); printed != lines {
		return fmt.Errorf("queue push has printed %d IDs for %d lines", printed, lines)
	}
	after, err := s.conns[0].Get(ctx, "any")
	if err != nil {
		return err
	}
	s.note("lines", "/s", float64(lines)/took.Seconds())
	s.note("  revisions", "in all", float64(after.Header.Revision-before.Header.Revision))
	s.note("  CPU time of the command", "s", (push.ProcessState.UserTime() + push.ProcessState.SystemTime()).Seconds())
	return nil
}

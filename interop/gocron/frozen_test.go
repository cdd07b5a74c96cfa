//go:build linux

package gocron_test

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"os/exec"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/recipes/election"
	"github.com/latchkey-go/latchkey/server/servertest"
)

const endpointVariable = "GOCRON_TEST_ENDPOINT"

// The test's own program is also the leader that gets frozen.
func TestMain(m *testing.M) {
	if endpoint := os.Getenv(endpointVariable); endpoint == "" {
		testrun.TempInMemory()
		m.Run()
	} else if err := leadAndAnswer(endpoint); err != nil {
		fmt.Println(err)
	}
}

// leadAndAnswer prints whether it leads, and again for each line of input.
func leadAndAnswer(endpoint string) error {
	ctx := context.Background()
	c, err := client.New(client.Config{Endpoints: []string{endpoint}, SessionTTL: 3 * time.Second})
	if err != nil {
		return err
	}
	defer c.Close()
	e := election.New[string](c, "cron")
	if _, err := e.Campaign(ctx, "frozen"); err != nil {
		return err
	}
	for in, more := bufio.NewScanner(os.Stdin), true; more; more = in.Scan() {
		fmt.Println(e.IsLeader(ctx))
	}
	return nil
}

// The question is waiting when the process resumes, and the cluster is gone, so only the local deadline can answer it.
//
// Guarantee of recipes/election: Local check of leadership.
func TestFrozenLeaderKnowsAtOnce(t *testing.T) {
	t.Parallel()
	cluster := servertest.One(t)
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	cmd := exec.CommandContext(ctx, os.Args[0])
	cmd.Env = append(os.Environ(), endpointVariable+"="+cluster.Endpoints()[0])
	in, err := cmd.StdinPipe()
	require.NoError(t, err)
	out, err := cmd.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, cmd.Start())
	defer func() { cancel(); _ = cmd.Wait() }()
	answers := bufio.NewScanner(out)
	require.True(t, answers.Scan())
	require.Equal(t, "<nil>", answers.Text())

	require.NoError(t, cmd.Process.Signal(syscall.SIGSTOP))
	next, err := election.New[string](cluster.Client(), "cron").Campaign(ctx, "next")
	require.NoError(t, err)
	require.NoError(t, next.Resign(ctx))
	cluster.Kill(0)
	fmt.Fprintln(in)
	require.NoError(t, cmd.Process.Signal(syscall.SIGCONT))
	require.True(t, answers.Scan())
	require.Contains(t, answers.Text(), election.ErrNotLeader.Error())
}

// Package docker gives a test images, internal networks and containers, and removes them when the test ends.
//
// It pulls no image: DebianRoot and Import make one from Debian's packages. Each name that it gives to the engine
// starts with "latchkeytest".
package docker

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/testrun"
)

const (
	commandTimeout = 5 * time.Minute
	pollInterval   = 500 * time.Millisecond
)

// Require skips the test, or fails it in CI, unless the engine responds.
func Require(t *testing.T) {
	t.Helper()
	if _, err := Try(nil, "version"); err != nil {
		testrun.Missing(t, fmt.Errorf("there is no container engine: %w", err))
	}
}

// Try runs a docker command for at most five minutes, and returns its standard output unchanged. The error includes
// both outputs. stdin may be nil. Try takes no context, so it also works in a test's cleanup.
func Try(stdin io.Reader, args ...string) (string, error) {
	return output(stdin, "docker", args...)
}

// Run runs a docker command, and returns its trimmed standard output. It ends the test if the command fails.
func Run(t testing.TB, args ...string) string {
	t.Helper()
	out, err := Try(nil, args...)
	require.NoError(t, err)
	return strings.TrimSpace(out)
}

// Network creates an internal network, and returns its name. flags are those of `docker network create`.
func Network(t testing.TB, flags ...string) string {
	t.Helper()
	name := newName()
	Run(t, append([]string{"network", "create", "--internal", name}, flags...)...)
	cleanUp(t, "network", "rm", name)
	return name
}

// Wait polls until check returns nil. After the timeout it ends the test with the last error.
func Wait(t testing.TB, timeout time.Duration, what string, check func() error) {
	t.Helper()
	deadline := time.Now().Add(timeout)
	for {
		err := check()
		if err == nil {
			return
		}
		if time.Now().After(deadline) {
			t.Fatalf("waited %v until %s: %v", timeout, what, err)
		}
		time.Sleep(pollInterval)
	}
}

func newName() string {
	return fmt.Sprintf("latchkeytest%08x", rand.Uint32())
}

// cleanUp runs a docker command when the test ends.
func cleanUp(t testing.TB, args ...string) {
	t.Cleanup(func() {
		_, err := Try(nil, args...)
		assert.NoError(t, err)
	})
}

func output(stdin io.Reader, program string, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), commandTimeout)
	defer cancel()
	var stdout, stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Stdin = stdin
	cmd.Stdout = &stdout
	cmd.Stderr = &stderr
	cmd.WaitDelay = time.Minute
	if err := cmd.Run(); err != nil {
		return stdout.String(), fmt.Errorf("%s %s: %w\n%s%s", program, strings.Join(args, " "), err, &stdout, &stderr)
	}
	return stdout.String(), nil
}

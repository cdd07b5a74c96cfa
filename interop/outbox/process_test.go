package outbox_test

import (
	"context"
	"database/sql"
	"encoding/json"
	"os"
	"os/exec"
	"syscall"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/interop/harness"
	"github.com/latchkey-go/latchkey/interop/internal/interoptest"
	"github.com/latchkey-go/latchkey/recipes/outbox"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// relayVariable holds a relayConfig as JSON, and makes the test binary a relay of the queue "mail".
const relayVariable = "LATCHKEY_TEST_OUTBOX_RELAY"

type relayConfig struct {
	Endpoints []string
	Namespace string
	Driver    string
	DSN       string
	// DieAfterCommit makes the process kill itself between its first commit and the deletion of the rows.
	DieAfterCommit bool
}

func relayMain(encoded string) error {
	var config relayConfig
	if err := json.Unmarshal([]byte(encoded), &config); err != nil {
		return err
	}
	db, err := sql.Open(config.Driver, config.DSN)
	if err != nil {
		return err
	}
	clientConfig := client.Config{Endpoints: config.Endpoints, Namespace: config.Namespace, RequestTimeout: interoptest.Timeout}
	if config.DieAfterCommit {
		clientConfig.DialOptions = []grpc.DialOption{grpc.WithChainUnaryInterceptor(probe(dieAfterCommit).intercept)}
	}
	c, err := client.New(clientConfig)
	if err != nil {
		return err
	}
	ctx := context.Background()
	jobs, err := queue.Open[[]byte](ctx, c, "mail", queue.MustExist())
	if err != nil {
		return err
	}
	mail, err := outbox.OpenQueue(ctx, db, jobs)
	if err != nil {
		return err
	}
	return mail.Run(ctx)
}

func dieAfterCommit(_ context.Context, s step) error {
	if afterCommit(s) {
		return syscall.Kill(os.Getpid(), syscall.SIGKILL)
	}
	return nil
}

// relayProcess is a child that runs relayMain.
type relayProcess struct {
	rig    *rig
	cmd    *exec.Cmd
	exited chan struct{}
}

// startRelayProcess fills in r's cluster and database, and starts a process that ends with the test.
func (r *rig) startRelayProcess(config relayConfig) *relayProcess {
	config.Endpoints = r.cluster.Endpoints()
	config.Namespace = r.namespace
	config.Driver = r.server.Driver()
	config.DSN = r.dsn
	encoded, err := json.Marshal(config)
	require.NoError(r, err)
	program, err := os.Executable()
	require.NoError(r, err)

	cmd := exec.CommandContext(r.ctx, program)
	cmd.Env = append(os.Environ(), relayVariable+"="+string(encoded))
	cmd.Stderr = r.Output()
	require.NoError(r, harness.StartChild(cmd, syscall.SIGKILL))
	p := &relayProcess{rig: r, cmd: cmd, exited: make(chan struct{})}
	go func() {
		defer close(p.exited)
		assert.EqualError(r, cmd.Wait(), "signal: killed")
	}()
	r.Cleanup(func() { <-p.exited })
	return p
}

func (p *relayProcess) signal(signal syscall.Signal) {
	p.rig.Helper()
	require.NoError(p.rig, p.cmd.Process.Signal(signal))
}

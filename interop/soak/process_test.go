//go:build deployment

package soak

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/interop/harness"
)

// process is a program that can be restarted. It runs in dir, and appends its standard error to NAME.log there.
type process struct {
	name string
	dir  string
	args []string
	env  []string
	cmd  *exec.Cmd
}

// startProcess starts a program, which is killed when the test ends.
func startProcess(t *testing.T, dir, name string, env []string, args ...string) *process {
	p := &process{name: name, dir: dir, args: args, env: env}
	require.NoError(t, p.start())
	t.Cleanup(func() { _ = p.stop(syscall.SIGKILL) })
	return p
}

func (p *process) start() error {
	log, err := openForAppend(filepath.Join(p.dir, p.name+".log"))
	if err != nil {
		return err
	}
	defer log.Close()
	cmd := exec.Command(p.args[0], p.args[1:]...)
	cmd.Dir = p.dir
	cmd.Env = append(os.Environ(), p.env...)
	cmd.Env = append(cmd.Env, nameVariable+"="+p.name)
	cmd.Stderr = log
	if err := harness.StartChild(cmd, syscall.SIGKILL); err != nil {
		return fmt.Errorf("start %s: %w", p.name, err)
	}
	p.cmd = cmd
	return nil
}

// stop returns an error unless the process exits with 0 within the 30 s that Kubernetes allows.
func (p *process) stop(signal syscall.Signal) error {
	running := p.cmd.Process
	if err := running.Signal(signal); err != nil {
		return fmt.Errorf("stop %s: %w", p.name, err)
	}
	kill := time.AfterFunc(30*time.Second, func() { _ = running.Kill() })
	defer kill.Stop()
	if err := p.cmd.Wait(); err != nil {
		return fmt.Errorf("stop %s: %w", p.name, err)
	}
	return nil
}

func openForAppend(path string) (*os.File, error) {
	return os.OpenFile(path, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o644)
}

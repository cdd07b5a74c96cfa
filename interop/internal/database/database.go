// Package database runs Debian's PostgreSQL and MariaDB for tests and benchmarks. Linux only.
//
// A server listens on a loopback port, asks for no password, and syncs each commit. It uses neither the machine's
// configuration nor its sockets, and ends with the process that started it. Started by root, it runs as the user nobody.
package database

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/latchkey-go/latchkey/interop/harness"
)

const (
	startTimeout = 2 * time.Minute
	pollInterval = 10 * time.Millisecond
)

// Config says what to start.
type Config struct {
	Kind Kind
	// Dir is the parent of the server's directory; os.TempDir when empty. Under root, all users must be able to enter it.
	Dir string
	// Settings are further server settings, such as "shared_buffers=1GB".
	Settings []string
}

// Server is a database server. Kill, Restart, Stop and PID must not be called concurrently.
type Server struct {
	Kind Kind

	engine    engine
	program   string
	dir       string
	addr      string
	settings  []string
	databases atomic.Int64
	process   *process // nil while the server is down
}

// Start creates a server and returns when it accepts connections. The context bounds only the start.
func Start(ctx context.Context, cfg Config) (*Server, error) {
	program, err := cfg.Kind.Program()
	if err != nil {
		return nil, err
	}
	addrs, err := harness.ReservePorts(1)
	if err != nil {
		return nil, err
	}
	dir, err := os.MkdirTemp(cfg.Dir, "interop-"+string(cfg.Kind)+"-")
	if err != nil {
		return nil, err
	}
	s := &Server{Kind: cfg.Kind, engine: engines[cfg.Kind], program: program, dir: dir, addr: addrs[0], settings: cfg.Settings}
	if err := s.create(ctx); err != nil {
		return nil, errors.Join(fmt.Errorf("create %s in %s: %w", s.Kind, dir, err), s.Stop())
	}
	if err := s.Restart(ctx); err != nil {
		return nil, errors.Join(err, s.Stop())
	}
	return s, nil
}

func (s *Server) create(ctx context.Context) error {
	dir, err := filepath.Abs(s.dir)
	if err != nil {
		return err
	}
	s.dir = dir
	if err := os.Mkdir(s.dataDir(), 0o700); err != nil {
		return err
	}
	if err := giveToServer(s.dir, s.dataDir()); err != nil {
		return err
	}
	return s.engine.initialize(ctx, s)
}

func (s *Server) dataDir() string { return filepath.Join(s.dir, "data") }

// Driver returns the name of a registered driver for sql.Open.
func (s *Server) Driver() string { return s.engine.driver }

// DSN returns the superuser's data source name for a database. Append further parameters as "&name=value".
func (s *Server) DSN(database string) string {
	return fmt.Sprintf(s.engine.dsnFormat, s.addr, database)
}

// NewDatabase creates an empty database and returns its data source name.
func (s *Server) NewDatabase(ctx context.Context) (dsn string, err error) {
	name := fmt.Sprint("db", s.databases.Add(1))
	if err := s.exec(ctx, "CREATE DATABASE "+name); err != nil {
		return "", fmt.Errorf("create a database in %s: %w", s.Kind, err)
	}
	return s.DSN(name), nil
}

func (s *Server) exec(ctx context.Context, statement string) error {
	db, err := sql.Open(s.Driver(), s.DSN(s.engine.systemDatabase))
	if err != nil {
		return err
	}
	_, err = db.ExecContext(ctx, statement)
	return errors.Join(err, db.Close())
}

// PID returns the ID of the main process, or 0 while the server is down. PostgreSQL's other processes are its children.
func (s *Server) PID() int {
	if s.process == nil {
		return 0
	}
	return s.process.cmd.Process.Pid
}

// Kill ends all processes of the server with SIGKILL, and waits for them. The data stays.
func (s *Server) Kill() error {
	if s.process == nil {
		return nil
	}
	if err := s.process.kill(); err != nil {
		return fmt.Errorf("kill %s: %w", s.Kind, err)
	}
	s.process = nil
	return nil
}

// Restart starts a killed server with the same data and port, and returns when it accepts connections.
func (s *Server) Restart(ctx context.Context) error {
	if s.process != nil {
		return fmt.Errorf("start %s: already running", s.Kind)
	}
	started, err := s.startProcess(s.program, s.engine.arguments(s)...)
	if err != nil {
		return fmt.Errorf("start %s: %w", s.Kind, err)
	}
	s.process = started
	if err := s.awaitReady(ctx); err != nil {
		return fmt.Errorf("start %s: %w\n%s", s.Kind, err, s.Log())
	}
	return nil
}

func (s *Server) awaitReady(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	for {
		err := s.exec(ctx, "SELECT 1")
		if err == nil {
			return nil
		}
		select {
		case <-s.process.exited:
			return fmt.Errorf("the server ended: %s", s.process.cmd.ProcessState)
		case <-ctx.Done():
			return errors.Join(context.Cause(ctx), err)
		case <-time.After(pollInterval):
		}
	}
}

// Stop ends the server and deletes its data. It may be called again.
func (s *Server) Stop() error {
	if s.process != nil {
		if err := s.process.stop(s.engine.stopSignal); err != nil {
			return fmt.Errorf("stop %s: %w", s.Kind, err)
		}
		s.process = nil
	}
	return os.RemoveAll(s.dir)
}

// Log returns the server's output so far, or why it cannot be read.
func (s *Server) Log() string {
	output, err := os.ReadFile(s.logFile())
	if err != nil {
		return err.Error()
	}
	return string(output)
}

func (s *Server) logFile() string { return filepath.Join(s.dir, "log") }

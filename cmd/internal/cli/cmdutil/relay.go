package cmdutil

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// pipeBytes is the usual capacity of a pipe. A read of that size splits none of a command's atomic writes.
	pipeBytes = 64 << 10
	// pipeBytesMax is the capacity to which a command without privileges can raise its pipe.
	pipeBytesMax = 1 << 20
	// pipeLinger is how long a read waits for a pipe that a daemon keeps open after the end of its command.
	pipeLinger = 250 * time.Millisecond
)

// Relay copies the standard output of commands to that of this process. A slow reader slows the commands, but a write
// that fails does not fail them. Run is safe for concurrent use.
//
// Each command has a pipe and a goroutine. A write cannot be cancelled portably, so if the reader has stalled, that
// goroutine remains until the process exits.
type Relay struct {
	app     *App
	writing sync.Mutex // held during a write
	copies  sync.WaitGroup
	overdue atomic.Int64 // copies that continue in the background
	gaveUp  bool         // belongs to the caller of Wait
}

// RelayPipe is the standard output of one command.
type RelayPipe struct {
	File    *os.File // the end that the command writes to
	source  *os.File
	blocked atomic.Bool
}

// Blocked reports whether output of the command is waiting to be written. The pipe is not read meanwhile.
func (p *RelayPipe) Blocked() bool { return p.blocked.Load() }

// Relay returns the relay to the standard output. The standard error of its commands goes to Notes.
func (a *App) Relay() *Relay {
	if a.relay == nil {
		a.relay = &Relay{app: a}
	}
	return a.relay
}

// Run calls command with the pipe for its standard output, and waits until that output has been written. If a write
// fails, it calls onFailure from another goroutine, and discards the rest. After an error, command was not called.
//
// Once ctx has ended or an urgent stop signal has come, Run waits only until a second after the end of command. It
// then reports that the reader has stalled, and the copy continues in the background.
func (r *Relay) Run(ctx context.Context, command func(out *RelayPipe), onFailure func(error)) (stalled bool, err error) {
	source, out, err := os.Pipe()
	if err != nil {
		return false, fmt.Errorf("create a pipe for the command's output: %w", err)
	}
	pipe := &RelayPipe{File: out, source: source}
	stops := make(chan Received, SignalBuffer)
	defer r.app.Signals.TakeLaterStops(stops)()
	copied := make(chan struct{})
	r.copies.Go(func() {
		defer close(copied)
		defer source.Close()
		if err := r.copy(pipe); err != nil {
			onFailure(err)
			_, _ = io.Copy(io.Discard, source) // fails only at the deadline
		}
	})
	command(pipe)
	out.Close()
	limitReads(source)
	if awaitCopy(ctx, copied, stops) {
		return false, nil
	}
	r.overdue.Add(1)
	r.copies.Go(func() {
		<-copied
		r.overdue.Add(-1)
	})
	return true, nil
}

// Stalled reports whether output that Run has stopped waiting for is still unwritten.
func (r *Relay) Stalled() bool { return r.overdue.Load() > 0 }

// awaitCopy reports whether copied is closed within the time that Run waits.
func awaitCopy(ctx context.Context, copied <-chan struct{}, stops <-chan Received) bool {
	select {
	case <-copied:
		return true
	case <-time.After(stalledWrite):
	}
	for {
		select {
		case <-copied:
			return true
		case <-ctx.Done():
			return false
		case stop := <-stops:
			if stop.Urgent {
				return false
			}
		}
	}
}

// limitReads makes reads fail after pipeLinger.
func limitReads(pipe *os.File) {
	// It fails if the copy has ended, and on Windows, where the copy then lasts until the daemon closes the pipe.
	_ = pipe.SetReadDeadline(time.Now().Add(pipeLinger))
}

// copy passes on all that a command has written to pipe.
func (r *Relay) copy(pipe *RelayPipe) (err error) {
	buffer := make([]byte, pipeBytes)
	for err == nil {
		err = r.copyOnce(pipe, buffer)
	}
	if errors.Is(err, os.ErrDeadlineExceeded) {
		// The deadline may have passed during a write. The command has ended, so one read takes all that it has left.
		limitReads(pipe.source)
		err = r.copyOnce(pipe, make([]byte, pipeBytesMax))
	}
	if errors.Is(err, io.EOF) || errors.Is(err, os.ErrDeadlineExceeded) {
		return nil
	}
	return err
}

func (r *Relay) copyOnce(pipe *RelayPipe, buffer []byte) error {
	n, err := pipe.source.Read(buffer)
	if err != nil {
		return err
	}
	pipe.blocked.Store(true)
	defer pipe.blocked.Store(false)
	r.writing.Lock()
	defer r.writing.Unlock()
	_, err = r.app.Out.Write(buffer[:n])
	return err
}

// Wait waits for the copies that continue in the background, and reports whether they have ended. It gives up a second
// after a signal. Run must not be called meanwhile, nor after Wait has given up.
func (r *Relay) Wait() bool {
	if r.gaveUp {
		return false
	}
	err := r.app.awaitWrite(func() error {
		r.copies.Wait()
		return nil
	})
	r.gaveUp = err != nil
	return err == nil
}

package latchkey

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"syscall"
)

// Main executes the command line of the process and returns the code to exit with.
func Main() int {
	a := &app{in: os.Stdin, out: os.Stdout, errOut: os.Stderr, environ: os.Environ()}
	return a.run(context.Background(), os.Args[1:])
}

// run executes one command line and returns the code to exit with. It ends
// early when parent does, or on a signal.
func (a *app) run(parent context.Context, args []string) int {
	ctx, stop := interruptible(parent)
	defer stop()
	root := newRoot(a)
	a.interrupt = ctx.Done()
	args, err := commandLine(root, args)
	if err == nil {
		root.SetArgs(args)
		err = root.ExecuteContext(ctx)
	}
	code := codeOf(err)
	var own exitCode // says what it says, with a signal or without
	if cause, ok := signalOf(ctx); ok && code == exitError && !errors.As(err, &own) {
		return cause.code() // what failed, failed because of the signal
	}
	if message := messageOf(err); message != "" {
		fmt.Fprintf(a.errOut, "%s %s\n", paint(colorOf(a.errOut), red, "latchkey:"), message)
	}
	return code
}

// interrupted is the cause of a context that a signal ended.
type interrupted struct{ signal syscall.Signal }

func (i interrupted) Error() string { return i.signal.String() }

// code is what shells report for a process that the signal killed.
func (i interrupted) code() int { return 128 + int(i.signal) }

// signalOf returns the signal that ended ctx, if one did.
func signalOf(ctx context.Context) (i interrupted, ok bool) {
	ok = errors.As(context.Cause(ctx), &i)
	return i, ok
}

// endings returns the signals that end a command in order. SIGHUP comes when the
// terminal goes, or the connection to it; whom nohup started does not mind.
func endings() []os.Signal {
	list := []os.Signal{syscall.SIGINT, syscall.SIGTERM}
	if !signal.Ignored(syscall.SIGHUP) {
		list = append(list, syscall.SIGHUP)
	}
	return list
}

// interruptible returns a context that the first of the endings ends. The second
// one kills the process, as if nothing was waiting for it; but see guarded.
func interruptible(parent context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(parent)
	signals := make(chan os.Signal, 1) // one is all that is waited for
	signal.Notify(signals, endings()...)
	done := make(chan struct{})
	go func() {
		defer close(done)
		select {
		case s := <-signals:
			signal.Stop(signals)
			number, _ := s.(syscall.Signal)
			cancel(interrupted{number})
		case <-ctx.Done():
		}
	}()
	return ctx, func() {
		cancel(context.Canceled)
		<-done
		signal.Stop(signals)
	}
}

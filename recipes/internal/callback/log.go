package callback

import (
	"errors"
	"fmt"
	"log/slog"
)

// Logged is [Run] for a function whose panic nothing else would report. It logs a panic with its stack, and a call of
// runtime.Goexit. name is the option or hook that has supplied f. A client's logger limits the lines for each name.
func Logged(log *slog.Logger, name string, f func() error) error {
	err := Run(f)
	if panicked, ok := errors.AsType[*PanicError](err); ok {
		log.With("callback", name).Error("callback panicked", "panic", fmt.Sprint(panicked.Value), "stack", string(panicked.Stack))
	} else if errors.Is(err, ErrGoexit) {
		log.With("callback", name).Error("callback called runtime.Goexit")
	}
	return err
}

// Notify is [Logged] for a function without a result.
func Notify(log *slog.Logger, name string, f func()) {
	_ = Logged(log, name, func() error { // which has logged any error
		f()
		return nil
	})
}

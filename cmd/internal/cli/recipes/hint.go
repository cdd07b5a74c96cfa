package recipes

import (
	"errors"
	"fmt"

	"github.com/latchkey-go/latchkey/recipes/lock"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// withHint adds what to type to an error that names an option or method of the library.
func withHint(err error) error {
	hint := ""
	switch {
	case errors.Is(err, queue.ErrKubernetes), errors.Is(err, pubsub.ErrKubernetes):
		hint = "pass --beside-kubernetes"
	case errors.Is(err, pubsub.ErrConfig):
		hint = "leave out --partitions"
	case errors.Is(err, lock.ErrLimitConflict):
		hint = "--limit sets the first limit, and latchkey semaphore limit changes it"
	default:
		return err
	}
	return fmt.Errorf("%w: on the command line, %s", err, hint)
}

package client

import "github.com/latchkey-go/latchkey/internal/errclass"

// IsTransient reports whether starting over can succeed without a change to the program or its configuration. That holds
// when the cluster was unreachable, too slow, without a leader, overloaded, full or corrupt; when a session, a lease or a
// token has expired; and when history was compacted or the cluster was re-created or restored. Everything else is
// permanent, such as a wrong password, a missing permission, an invalid request or a closed client.
//
// Starting over means getting a session and reading again. It does not mean that a write is safe to repeat: check for
// [ErrUncertain]. The recipes' long-running calls retry exactly these errors.
func IsTransient(err error) bool { return errclass.Transient.Has(err) }

package lifecycle

import (
	"context"
	"errors"

	"github.com/latchkey-go/latchkey/client"
)

// Closing reports whether Client.Close has ended the session. Its keys then last until Session.LeaseContext ends.
func Closing(s *client.Session) bool { return errors.Is(s.Err(), client.ErrClosed) }

// Outlast is for a worker that gives its work back when Client.Close ends its session. From that moment until done is
// called, Close waits for the worker as for a cleanup.
func Outlast(s *client.Session) (done func()) {
	// Until the cleanup is counted, the worker counts as a function, so that Close does not pass between the two.
	leave, err := s.Enter()
	if err != nil {
		return func() {}
	}
	cleanup := make(chan func(), 1)
	stop := context.AfterFunc(s.Context(), func() {
		cleanup <- s.Client().Cleanup()
		leave()
	})
	return func() {
		if stop() {
			leave()
			return
		}
		cleaned := <-cleanup
		cleaned()
	}
}

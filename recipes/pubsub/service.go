package pubsub

import (
	"context"
	"fmt"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/client/hooks"
	"github.com/latchkey-go/latchkey/recipes/internal/report"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/service"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

var serviceReporter = &report.Recipe{Name: hooks.Service, Outcomes: []report.Outcome{{Err: ErrNoServer, Is: hooks.Unavailable}}}

// Service provides request and reply through the store. The request and the response are keys that last as long as the
// caller. Each request costs two commits and a read, so it suits control traffic of a few hundred requests a second,
// and does not replace direct calls between processes. It is safe for concurrent use.
//
// Deprecated: Use a queue with KeepResult and Wait, which also has retries, timeouts and dead letters. See the example
// of Queue.Wait in package queue.
type Service[Req, Res any] struct {
	name   string
	caller service.Caller
}

// NewService returns the named service without contacting the cluster. Requests and responses are JSON.
//
// Deprecated: See [Service].
func NewService[Req, Res any](c *client.Client, name string) *Service[Req, Res] {
	return &Service[Req, Res]{name: name, caller: service.Caller{Client: c, Keys: service.KeysOf(name)}}
}

// Request calls the service and waits for the response. When ctx ends, the request is deleted, and a server that has
// not started it never will. Sending is a request, and awaiting the response is a wait.
//
// Each request runs on one server, also while servers join and leave. It goes to another only if that one dies, loses
// its session, or does not finish it within Serve's drain. A handler can then run twice; the first response wins.
//
// Errors include [ErrNoServer] if no server is running, [ErrRemote] with the text of the handler's error, [ErrName] and
// ctx's error.
//
// Deprecated: See [Service].
func Request[Req, Res any](ctx context.Context, s *Service[Req, Res], req Req) (Res, error) {
	span := serviceReporter.Wait(ctx, s.caller.Client, s.name)
	res, err := s.request(ctx, req)
	if span.End(err); err != nil {
		return res, fmt.Errorf("request to service %q: %w", s.name, err)
	}
	return res, nil
}

func (s *Service[Req, Res]) request(ctx context.Context, req Req) (res Res, err error) {
	if err := store.CheckName(s.name); err != nil {
		return res, err
	}
	value, err := client.JSON[Req]().Encode(req)
	if err != nil {
		return res, fmt.Errorf("encode: %w", err)
	}
	answer, err := s.caller.Call(ctx, value)
	switch {
	case err != nil:
		return res, err
	case answer.Error != "":
		return res, &RemoteError{Message: answer.Error}
	}
	if res, err = client.JSON[Res]().Decode(answer.Value); err != nil {
		err = fmt.Errorf("decode response: %w", err)
	}
	return res, err
}

// Serve handles up to 64 requests at once with h until ctx ends, and returns ctx's error. The servers of a service
// share its requests. An error or panic in h becomes the request's error. It is a wait.
//
// h's context does not end when the caller gives up, so h must limit its own time. A server whose slots are all taken
// logs a warning, and still gets its share of the requests.
//
// When ctx ends, the requests that have not started go to the other servers, and the running ones have 20 s to finish.
// Then their contexts end, and Serve waits at most for the session's stop time.
//
// Other errors include [ErrName] and the client's permanent errors.
func (s *Service[Req, Res]) Serve(ctx context.Context, h func(ctx context.Context, req Req) (Res, error)) error {
	handle := func(ctx context.Context, value []byte) ([]byte, error) {
		req, err := client.JSON[Req]().Decode(value)
		if err != nil {
			return nil, fmt.Errorf("decode request: %w", report.Undecodable(err))
		}
		res, err := h(ctx, req)
		if err != nil {
			return nil, err
		}
		return client.JSON[Res]().Encode(res)
	}
	err := store.CheckName(s.name)
	if err == nil {
		err = service.Serve(ctx, service.Config{Client: s.caller.Client, Name: s.name, Handle: handle})
	}
	return fmt.Errorf("serve %q: %w", s.name, err)
}

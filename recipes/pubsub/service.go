package pubsub

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"strings"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/callback"
	"github.com/latchkey-go/latchkey/recipes/internal/follow"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

const (
	// services is where services stand: "<services><name>:".
	services = "service/"
	// serveMax bounds the handlers of a server that run at once.
	serveMax = 64
	// answeredMax bounds the answers whose keys a client deletes with its next
	// request.
	answeredMax = 32
	// answerBytesMax bounds an answer as it is stored: servers take requests of 1.5 MiB.
	answerBytesMax = 1400 << 10
)

// Service provides request and reply through the store. The request and the response are keys that last as long as the
// caller. Each request costs two commits, so it suits control traffic of a few hundred requests a second, and does not
// replace direct calls between processes. It is safe for concurrent use.
type Service[Req, Res any] struct {
	client *client.Client
	name   string
	prefix string
	req    client.Codec[Req]
	res    client.Codec[Res]

	mu       sync.Mutex // protects answered
	answered []string   // keys of answers that were read
}

// NewService returns the named service without contacting the cluster. Requests and responses are JSON.
func NewService[Req, Res any](c *client.Client, name string) *Service[Req, Res] {
	return &Service[Req, Res]{
		client: c, name: name, prefix: services + name + ":",
		req: client.JSON[Req](), res: client.JSON[Res](),
	}
}

func (s *Service[Req, Res]) calls() string   { return s.prefix + "call/" }
func (s *Service[Req, Res]) answers() string { return s.prefix + "answer/" }
func (s *Service[Req, Res]) servers() string { return s.prefix + "server/" }

// answer is what stands under the key of an answer.
type answer struct {
	Value []byte `json:"value,omitempty"`
	Error string `json:"error,omitempty"`
}

// Request calls the service and waits for the response. When ctx ends, the request is deleted, and a server that has
// not started it never will.
//
// Each request goes to one server, and to another if that one leaves or dies before responding. A handler can therefore
// run twice; the first response wins.
//
// Errors include [ErrNoServer] if no server is running, [ErrRemote] with the text of the handler's error, [ErrName] and
// ctx's error.
func Request[Req, Res any](ctx context.Context, s *Service[Req, Res], req Req) (Res, error) {
	span := serviceReporter.Wait(ctx, s.client, s.name)
	res, err := s.request(ctx, req)
	span.End(err)
	if err != nil {
		return res, fmt.Errorf("request to service %q: %w", s.name, err)
	}
	return res, nil
}

func (s *Service[Req, Res]) request(ctx context.Context, req Req) (res Res, err error) {
	if err := checkName(s.name); err != nil {
		return res, err
	}
	value, err := s.req.Encode(req)
	if err != nil {
		return res, fmt.Errorf("encode: %w", err)
	}
	session, err := s.client.Session(ctx)
	if err != nil {
		return res, err
	}
	id := uuid.NewString()
	call, reply := s.calls()+id, s.answers()+id
	answered := s.takeAnswered()
	ops := []client.Op{client.OpPut(call, value, client.WithLease(session.ID()))}
	for _, key := range answered {
		ops = append(ops, client.OpDelete(key))
	}
	// That there is a server: its keys are the only ones in their range.
	serverThere := client.CreateRevision(s.servers(), client.Prefix()).Greater(0)
	asked, err := s.client.Txn().If(serverThere).Then(ops...).Commit(ctx)
	if err == nil && !asked.Succeeded {
		s.addAnswered(answered...)
		return res, ErrNoServer
	}
	if err != nil {
		s.addAnswered(answered...)
		s.withdraw(ctx, call, reply)
		if errors.Is(err, client.ErrTooLarge) {
			err = fmt.Errorf("%d bytes; the limit is the server's --max-request-bytes, 1.5 MiB by default: %w", len(value), err)
		}
		return res, err
	}
	// The request's key ends with the session, and then no answer comes.
	waiting, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(session.Context(), func() { cancel(session.Err()) })()
	for kv, err := range follow.Key(waiting, s.client, reply, nil) {
		if err != nil {
			s.withdraw(ctx, call, reply)
			return res, cmp.Or(session.Err(), err)
		}
		if kv != nil {
			s.addAnswered(reply)
			return s.decode(kv.Value)
		}
	}
	return res, ErrNoServer // not reached: the loop ends with an error
}

func (s *Service[Req, Res]) decode(value []byte) (res Res, err error) {
	var a answer
	if err := json.Unmarshal(value, &a); err != nil {
		return res, fmt.Errorf("read response: %w", err)
	}
	if a.Error != "" {
		return res, &RemoteError{Message: a.Error}
	}
	if res, err = s.res.Decode(a.Value); err != nil {
		err = fmt.Errorf("decode response: %w", err)
	}
	return res, err
}

// takeAnswered returns keys of answers that were read, to be deleted.
func (s *Service[Req, Res]) takeAnswered() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	n := min(len(s.answered), answeredMax)
	keys := s.answered[:n:n]
	s.answered = s.answered[n:]
	return keys
}

func (s *Service[Req, Res]) addAnswered(keys ...string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.answered = append(s.answered, keys...)
}

// withdraw deletes a request that nobody waits for any more. What it can not delete
// ends with the session.
func (s *Service[Req, Res]) withdraw(ctx context.Context, call, reply string) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer cancel()
	_, _ = s.client.Txn().Then(client.OpDelete(call), client.OpDelete(reply)).Commit(ctx)
}

// Serve handles requests with h until ctx ends, and returns ctx's error. The servers of a service share its requests.
// An error or panic in h becomes the request's error. Serve waits at most a second for handlers whose context has
// ended.
//
// Other errors include [ErrName] and the client's permanent errors.
func (s *Service[Req, Res]) Serve(ctx context.Context, h func(ctx context.Context, req Req) (Res, error)) error {
	err := checkName(s.name)
	if err == nil {
		busy := newSlots(serveMax)
		handle := func(ctx context.Context, value []byte) answer { return s.answer(ctx, h, value) }
		err = retry.Loop(ctx, nil, func() error {
			return inSession(ctx, s.client, func(session *client.Session) error {
				srv := &server{
					id: uuid.NewString(), prefix: s.prefix, client: s.client, session: session, handle: handle, busy: busy,
					kvs: make(map[string]client.KV), begun: make(map[string]client.Revision),
				}
				return srv.run(ctx)
			})
		})
	}
	return fmt.Errorf("serve %q: %w", s.name, err)
}

// answer calls the handler.
func (s *Service[Req, Res]) answer(ctx context.Context, h func(context.Context, Req) (Res, error), value []byte) (a answer) {
	err := callback.Run(func() error {
		req, err := s.req.Decode(value)
		if err != nil {
			return fmt.Errorf("decode request: %w", err)
		}
		res, err := h(ctx, req)
		if err == nil {
			a.Value, err = s.res.Encode(res)
		}
		return err
	})
	var panicked *callback.PanicError
	if errors.As(err, &panicked) {
		return answer{Error: fmt.Sprintf("handler panicked: %v", panicked.Value)}
	}
	if err != nil {
		return answer{Error: cmp.Or(err.Error(), "handler returned an error with no message")}
	}
	return a
}

// server is one Serve in one session. Its fields are owned by the goroutine of run.
type server struct {
	id      string
	prefix  string
	client  *client.Client
	session *client.Session
	handle  func(ctx context.Context, value []byte) answer
	kvs     map[string]client.KV // servers and calls
	begun   map[string]client.Revision
	busy    *slots
	running sync.WaitGroup
}

// run answers until ctx or the session ends, or something fails. Calls sort before
// servers, so that one watch sees both and no answers.
func (s *server) run(ctx context.Context) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer context.AfterFunc(s.session.Context(), func() { cancel(s.session.Err()) })()
	key := s.prefix + "server/" + s.id
	defer func() {
		cancel(nil)
		cleanUp(s.client, s.session, client.OpDelete(key))()
		grace, end := context.WithTimeout(context.WithoutCancel(ctx), abandonAfter)
		defer end()
		_ = callback.Within(grace, func(context.Context) error { // a handler that is abandoned keeps its slot
			s.running.Wait()
			return nil
		})
	}()
	if _, err := s.client.Put(ctx, key, []byte(process()), client.WithLease(s.session.ID())); err != nil {
		return err
	}
	for u, err := range follow.Changes(ctx, s.client, follow.Config{Key: s.prefix + "call/", Range: client.Range(s.prefix + "server0")}) {
		if err != nil {
			return err
		}
		apply(s.kvs, u)
		if _, listed := s.kvs[key]; !listed {
			break
		}
		s.look(ctx)
	}
	return errRejoin
}

// look begins the calls that are assigned to this server.
func (s *server) look(ctx context.Context) {
	maps.DeleteFunc(s.begun, func(key string, created client.Revision) bool { return s.kvs[key].CreateRevision != created })
	var servers []string
	for key := range s.kvs {
		if id, ok := strings.CutPrefix(key, s.prefix+"server/"); ok {
			servers = append(servers, id)
		}
	}
	for key, kv := range s.kvs {
		id, ok := strings.CutPrefix(key, s.prefix+"call/")
		if !ok || s.begun[key] != 0 || byHash(servers, id) != s.id {
			continue
		}
		if !s.busy.take(ctx) {
			return
		}
		s.begun[key] = kv.CreateRevision
		s.running.Go(func() {
			defer s.busy.free()
			s.reply(ctx, kv, id)
		})
	}
}

// reply handles a call and answers it, unless it was withdrawn or answered.
func (s *server) reply(ctx context.Context, call client.KV, id string) {
	value, err := json.Marshal(s.handle(ctx, call.Value))
	if len(value) > answerBytesMax {
		value, err = json.Marshal(answer{Error: fmt.Sprintf("response is %d bytes as stored; the limit is %d", len(value), answerBytesMax)})
	}
	if err != nil || ctx.Err() != nil {
		return // another server answers
	}
	// Repeating is safe: the call is gone after the first time.
	err = retry.Loop(ctx, nil, func() error {
		_, err := s.client.Txn().If(client.CreateRevision(call.Key).Equal(call.CreateRevision)).Then(
			client.OpDelete(call.Key),
			client.OpPut(s.prefix+"answer/"+id, value, client.WithLease(call.Lease)),
		).Commit(ctx)
		return err
	})
	if err != nil && ctx.Err() == nil {
		s.client.Logger().Warn("cannot store the service's response", "key", call.Key, "error", err)
	}
}

package conn

import (
	"context"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
)

// The messages that concern tokens. TextNoToken is the client's own, and begins the error of a failed Config.Token.
const (
	TextInvalidToken = "etcdserver: invalid auth token"
	TextOldRevision  = "etcdserver: revision of auth store is old"
	TextUserEmpty    = "etcdserver: user name is empty"
	TextNoToken      = "no token: "
	textNotEnabled   = "etcdserver: authentication is not enabled"
)

// tokenPatience is how long a probe on a new connection waits before the client doubts its token.
const tokenPatience = 300 * time.Millisecond

// NeedsToken reports whether a message rejects a request's token, or its lack of one.
func NeedsToken(message string) bool {
	return strings.Contains(message, TextInvalidToken) || strings.Contains(message, TextOldRevision) || strings.Contains(message, TextUserEmpty)
}

// TokenCanBeReplaced reports whether a request failed because its token has expired or could not be obtained, as opposed
// to wrong or missing credentials.
func TokenCanBeReplaced(message string) bool {
	return strings.HasPrefix(message, TextNoToken) || NeedsToken(message) && !strings.Contains(message, TextUserEmpty)
}

func withCredentials(next Transport, cfg Config) Transport {
	switch {
	case cfg.Username != "":
		return &passwordAuth{next: next, name: cfg.Username, password: cfg.Password}
	case cfg.Token != nil:
		return tokenAuth{next, cfg.Token}
	}
	return next
}

func withToken(ctx context.Context, token string) context.Context {
	if token == "" {
		return ctx
	}
	return metadata.AppendToOutgoingContext(ctx, rpctypes.TokenFieldNameGRPC, token)
}

// login is an endpoint's token. Each has its own, so that another cluster cannot invalidate or replace a working one.
type login struct {
	turn chan struct{} // capacity 1: held during a login

	mu       sync.Mutex // protects what follows
	token    string     // "" while there is none
	off      bool       // the cluster has authentication disabled, as far as is known
	rejected string     // the last token that the member rejected
}

// get returns the token and whether it is usable. Without one it takes offer, if that is set and was not rejected.
func (l *login) get(offer *string) (token string, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.token == "" && !l.off && offer != nil && *offer != l.rejected {
		l.token = *offer
	}
	return l.token, l.token != "" || l.off
}

// set stores the result of a login; "" means that authentication is disabled.
func (l *login) set(token string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.token, l.off = token, token == ""
}

// passwordAuth is a transport that logs in and sends the token with every request. If a member rejects the token, it logs
// in again, once for each request.
type passwordAuth struct {
	next           Transport
	name, password string
	newest         atomic.Pointer[string] // from any endpoint; tried first, since a login is slow and needs a leader
}

func (a *passwordAuth) Unary(ctx context.Context, ep *Endpoint, r Request, resp proto.Message) (sent bool, err error) {
	for retry := false; ; retry = true {
		if r.token, err = a.token(ctx, ep, r.Limit, !retry); err != nil {
			return false, err // whatever became of the login, this request was not sent
		}
		if !retry && r.token != "" && r.probe && !ep.verified() {
			sent, err = a.tryToken(ctx, ep, r, resp)
		} else {
			sent, err = a.next.Unary(ctx, ep, r, resp)
		}
		if err == nil || retry || !ep.login.drop(status.Convert(err).Message(), r.token) {
			return sent, err
		}
		proto.Reset(resp)
	}
}

// tryToken sends a probe with a token that may be another cluster's. etcd's simple tokens contain a raft index, and a member
// waits until it has applied that index before it rejects one. If the probe is slow, it is repeated after a login.
func (a *passwordAuth) tryToken(ctx context.Context, ep *Endpoint, r Request, resp proto.Message) (bool, error) {
	limited := r
	limited.Limit = tokenPatience
	sent, err := a.next.Unary(ctx, ep, limited, resp)
	if status.Code(err) != codes.DeadlineExceeded || ctx.Err() != nil {
		return sent, err
	}
	if token, err := a.logIn(ctx, ep); err == nil { // otherwise the old token may still work
		r.token = token
	}
	return a.next.Unary(ctx, ep, r, resp)
}

// forgetToken drops the token of an endpoint whose cluster has changed. A check may not have needed it, see tryToken.
func (p *Pool) forgetToken(ep *Endpoint) {
	if a, ok := p.transport.(*passwordAuth); ok {
		a.newest.Store(nil)
		token, _ := ep.login.get(nil)
		ep.login.drop(TextInvalidToken, token)
	}
}

func (a *passwordAuth) Stream(ctx context.Context, ep *Endpoint, desc *grpc.StreamDesc, method string) (grpc.ClientStream, error) {
	token, err := a.token(ctx, ep, 0, false)
	if err != nil {
		return nil, err
	}
	s, err := a.next.Stream(withToken(ctx, token), ep, desc, method)
	if err != nil {
		ep.login.drop(status.Convert(err).Message(), token)
		return nil, err
	}
	return &loginStream{s, &ep.login, token}, nil
}

// token returns the endpoint's token, or "" if authentication is disabled. Without one it borrows the newest token if
// that is allowed, or else logs in within limit.
func (a *passwordAuth) token(ctx context.Context, ep *Endpoint, limit time.Duration, borrow bool) (string, error) {
	var offer *string
	if borrow {
		offer = a.newest.Load()
	}
	if token, ok := ep.login.get(offer); ok {
		return token, nil
	}
	ctx, cancel := within(ctx, limit)
	defer cancel()
	if err := acquire(ctx, ep.login.turn); err != nil {
		return "", err
	}
	defer func() { <-ep.login.turn }()
	if token, ok := ep.login.get(nil); ok {
		return token, nil
	}
	return a.logIn(ctx, ep)
}

func (a *passwordAuth) logIn(ctx context.Context, ep *Endpoint) (string, error) {
	var resp pb.AuthenticateResponse
	body := &pb.AuthenticateRequest{Name: a.name, Password: a.password}
	_, err := a.next.Unary(ctx, ep, Request{Method: pb.Auth_Authenticate_FullMethodName, Body: body, Leader: true}, &resp)
	if err != nil && !strings.HasPrefix(status.Convert(err).Message(), textNotEnabled) {
		return "", err
	}
	if err == nil && ep.verdict.Load().standing != excluded {
		a.newest.Store(&resp.Token)
	}
	ep.login.set(resp.Token)
	return resp.Token, nil
}

// drop forgets the token if the message rejects it, and reports whether it does.
func (l *login) drop(message, token string) bool {
	if !NeedsToken(message) {
		return false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.token == token { // otherwise it has been replaced already
		l.token, l.off, l.rejected = "", false, token
	}
	return true
}

// loginStream drops its token when the member rejects it, so that the next stream gets a new one.
type loginStream struct {
	grpc.ClientStream
	login *login
	token string
}

func (s *loginStream) RecvMsg(m any) error {
	err := s.ClientStream.RecvMsg(m)
	if err != nil {
		s.login.drop(status.Convert(err).Message(), s.token)
	} else if r, ok := m.(*pb.WatchResponse); ok && r.GetCanceled() {
		s.login.drop(r.GetCancelReason(), s.token)
	}
	return err
}

// tokenAuth is a transport that sends the token of Config.Token with every request.
type tokenAuth struct {
	next   Transport
	source func(ctx context.Context) (string, error)
}

func (t tokenAuth) Unary(ctx context.Context, ep *Endpoint, r Request, resp proto.Message) (sent bool, err error) {
	if r.token, err = t.token(ctx); err != nil {
		return false, err
	}
	return t.next.Unary(ctx, ep, r, resp)
}

func (t tokenAuth) Stream(ctx context.Context, ep *Endpoint, desc *grpc.StreamDesc, method string) (grpc.ClientStream, error) {
	token, err := t.token(ctx)
	if err != nil {
		return nil, err
	}
	return t.next.Stream(withToken(ctx, token), ep, desc, method)
}

func (t tokenAuth) token(ctx context.Context) (string, error) {
	token, err := t.source(ctx)
	switch {
	case err == nil:
		return token, nil
	case ctx.Err() != nil:
		return "", status.FromContextError(ctx.Err()).Err()
	}
	return "", status.Error(codes.Unauthenticated, TextNoToken+err.Error())
}

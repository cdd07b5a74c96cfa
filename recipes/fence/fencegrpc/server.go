package fencegrpc

import (
	"context"
	"errors"
	"slices"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/latchkey-go/latchkey/recipes/fence"
)

// healthService begins the names of the methods of gRPC's health service.
const healthService = "/grpc.health.v1.Health/"

// UnaryServer admits each call to the gate under all the given lock names, and puts the call's tokens in the handler's
// context. Without names it does only the latter, and g may be nil. Handlers then use a gate themselves, which allows
// concurrent calls from one holder, and resources smaller than the lock's scope.
//
// gRPC's health service is not gated. A call whose context has ended does not reach its handler.
func UnaryServer(g *fence.Gate, names ...string) grpc.UnaryServerInterceptor {
	names = slices.Compact(slices.Sorted(slices.Values(names))) // one order, so that calls can not wait for each other
	return func(ctx context.Context, req any, info *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
		ctx = incoming(ctx)
		if err := gone(ctx); err != nil {
			return nil, err
		}
		if info != nil && strings.HasPrefix(info.FullMethod, healthService) {
			return handle(ctx, req)
		}
		var resp any
		call := func() (err error) {
			resp, err = handle(ctx, req)
			return err
		}
		for _, name := range slices.Backward(names) {
			inner := call
			call = func() error { return admit(ctx, g, name, inner) }
		}
		err := call()
		return resp, err
	}
}

// gone returns the status for a call whose caller has left, or nil.
func gone(ctx context.Context) error { return status.FromContextError(ctx.Err()).Err() }

// admit calls write if the call's token for the name is admitted.
func admit(ctx context.Context, g *fence.Gate, name string, write func() error) error {
	token, _ := fence.FromContext(ctx, name)
	called := false
	err := g.DoContext(ctx, name, token, func() error {
		called = true
		return write()
	})
	if called {
		return err
	}
	var stale *fence.StaleError
	if !errors.As(err, &stale) {
		return gone(ctx)
	}
	// If it cannot be set, the client sees the status alone.
	_ = grpc.SetTrailer(ctx, metadata.Pairs(staleKey, encode(name, stale.Token, stale.Newest)))
	return status.Error(codes.FailedPrecondition, err.Error())
}

// StreamServer puts a stream's tokens in its context. It does not check them, because a stream can outlast a lock. The
// handler must check before each write, with [fence.Gate.DoContext]. A stream whose context has ended does not reach it.
func StreamServer() grpc.StreamServerInterceptor {
	return func(srv any, stream grpc.ServerStream, _ *grpc.StreamServerInfo, handle grpc.StreamHandler) error {
		if err := gone(stream.Context()); err != nil {
			return err
		}
		return handle(srv, &carrying{stream, incoming(stream.Context())})
	}
}

// carrying is a stream with another context.
type carrying struct {
	grpc.ServerStream
	ctx context.Context
}

func (s *carrying) Context() context.Context { return s.ctx }

// incoming returns ctx with the tokens of its metadata.
func incoming(ctx context.Context) context.Context {
	for _, value := range metadata.ValueFromIncomingContext(ctx, tokenKey) {
		if name, tokens, ok := decode(value, 1); ok {
			ctx = fence.NewContext(ctx, name, tokens[0])
		}
	}
	return ctx
}

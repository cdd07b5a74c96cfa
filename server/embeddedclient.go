package server

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"sync"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/server/internal/endpoint"
)

// lazyClient is the member's own client. It is created on first use, and again after a user has closed it.
type lazyClient struct {
	mu      sync.Mutex // protects current and ended
	current *client.Client
	ended   bool           // the member stops, so a closed client is not replaced
	closing sync.WaitGroup // the replaced clients, whose Close may still wait for users' functions
}

// get returns the current client, after it has made one with create if necessary.
func (l *lazyClient) get(create func() *client.Client) *client.Client {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch old := l.current; {
	case old == nil:
		l.current = create()
		if l.ended {
			_ = l.current.Close() // it runs no function yet
		}
	case old.Closed() && !l.ended:
		l.closing.Go(func() { _ = old.Close() })
		l.current = create()
	}
	return l.current
}

// close returns when all clients are closed. The functions that they wait for may call get.
func (l *lazyClient) close() {
	l.mu.Lock()
	l.ended = true
	current := l.current
	l.mu.Unlock()
	if current != nil {
		_ = current.Close()
	}
	l.closing.Wait()
}

func (s *server) Client() *client.Client { return s.inProcess.get(s.newClient) }

// newClient returns a client of this member alone.
func (s *server) newClient() *client.Client {
	conf := client.Config{Logger: s.clientLogger()}
	for i, u := range s.listeners.advertiseClients(Config{ListenClientURLs: s.cfg.ListenClientURLs}) {
		if !endpoint.IsSecure(u) {
			conf.Endpoints = append(conf.Endpoints, endpoint.Of(s.listeners.client[i]))
		}
	}
	if l, ok := s.cfg.Sockets.Client.(virtualListener); ok {
		addr := s.cfg.Sockets.Client.Addr()
		conf.Dialer = func(ctx context.Context, _ string) (net.Conn, error) {
			return l.DialVirtual(ctx, addr.Network(), addr.String())
		}
	}
	if len(conf.Endpoints) == 0 { // the member has no client certificate for its own listener
		conf.Endpoints = []string{"in-process"}
		conf.Dialer = func(context.Context, string) (net.Conn, error) { return s.api.clients.Dial(), nil }
	}
	// A program that holds the Server can read its data anyway, so these calls run as root.
	conf.Token = func(context.Context) (string, error) { return s.api.tokens.Local(), nil }
	c, err := client.New(conf)
	if err != nil {
		panic(fmt.Sprintf("server: client of %v: %v", conf.Endpoints, err)) // the addresses are those it listens on
	}
	return c
}

// clientLogger returns the logger of the member's own client: Config.Logger, or nil for the client's default.
func (s *server) clientLogger() *slog.Logger {
	if _, isDefault := s.log.Handler().(errorLog); isDefault {
		return nil
	}
	return s.log
}

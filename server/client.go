package server

import (
	"context"
	"fmt"
	"net"
	"sync"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/server/internal/endpoint"
)

// lazyClient is the member's own client, created on first use.
type lazyClient struct {
	mu     sync.Mutex // protects the fields below
	client *client.Client
	closed bool
}

func (s *server) Client() *client.Client {
	l := &s.inProcess
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.client != nil || l.closed {
		return l.client
	}
	conf := client.Config{Logger: s.log}
	for i, u := range s.listeners.advertiseClients(Config{ListenClientURLs: s.cfg.ListenClientURLs}) {
		if !endpoint.IsSecure(u) {
			conf.Endpoints = append(conf.Endpoints, endpoint.Of(s.listeners.client[i]))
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
	l.client = c
	return c
}

func (l *lazyClient) close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.closed = true
	if l.client != nil {
		_ = l.client.Close()
		l.client = nil
	}
}

package client

import (
	"context"
	"errors"
	"time"

	"github.com/latchkey-go/latchkey/client/internal/conn"
	"github.com/latchkey-go/latchkey/client/internal/renew"
)

// Seen returns the highest revision in any response that this client has received, in any namespace, or zero before the
// first. It never decreases within one [Client.Epoch]. Every write committed after the call has a higher revision, so
// Seen can serve as a logical clock. It is a cheap, local call.
func (c *Client) Seen() Revision { return Revision(c.core.pool.Seen()) }

// Epoch counts how often the client has found its cluster re-created or restored, see [ErrClusterChanged]. Revisions,
// leases and anything derived from them are comparable only within one epoch. It is a cheap, local call.
func (c *Client) Epoch() uint64 { return c.core.pool.Epoch() }

// RequestTimeout returns Config.RequestTimeout, or its default. A call that makes several requests can use it to limit
// them together, as the recipes do when their context has no deadline.
func (c *Client) RequestTimeout() time.Duration { return c.core.cfg.RequestTimeout }

// Trouble returns nil, unless the cluster has been unavailable to the client for two seconds. It then returns the
// reason: no member can be reached, none has a leader, or the endpoints lead to other clusters. It is a cheap, local
// call.
func (c *Client) Trouble() error { return c.core.pool.Trouble() }

// ClusterID returns the value for Config.ClusterID that pins a client to this client's cluster. On Latchkey it includes
// the cluster's random identity. On etcd, and through etcd's gRPC proxy, it is only the cluster id in hexadecimal, which
// clusters started with the same flags share. It is a request.
func (c *Client) ClusterID(ctx context.Context) (string, error) {
	if _, err := c.Members(ctx); err != nil {
		return "", err
	}
	if id := c.core.pool.ClusterID(); id != "" {
		return id, nil
	}
	return "", &Error{Op: methodCheck.name, Kind: ErrNotSupported, Message: "the server reports no cluster id"}
}

func newPool(co *core) (*conn.Pool, error) {
	cfg := co.cfg
	return conn.New(conn.Config{
		Endpoints: cfg.Endpoints, ClusterID: cfg.ClusterID, DisableFallback: cfg.DisableFallback,
		Username: cfg.Username, Password: cfg.Password, Token: cfg.Token, TLS: cfg.TLS,
		DialTimeout: cfg.DialTimeout, Dialer: cfg.Dialer, DialOptions: cfg.DialOptions, Logger: co.detached,
		Observer: poolObserver{co.renewer, co.watches}, Errors: checkErrors{}, Lease: co.renewer.AnyID,
	})
}

// poolObserver passes the pool's events to sessions and watches.
type poolObserver struct {
	renewer *renew.Renewer
	watches [2]watchMux
}

func (o poolObserver) EndpointChanged() {
	for _, mux := range o.watches {
		mux.Moved()
	}
}

func (o poolObserver) OutageBegan() {
	for _, mux := range o.watches {
		mux.WakeForOutage()
	}
}

func (o poolObserver) ClusterChanged(reason string) {
	o.renewer.EndAll(ErrClusterChanged, errors.New(reason))
	for _, mux := range o.watches {
		mux.EndEpoch(&Error{Op: methodWatch.name, Kind: ErrClusterChanged, Message: reason})
	}
}

// checkErrors classifies the errors of the pool's checks like those of a read.
type checkErrors struct{}

func (checkErrors) Classify(err error) conn.Class {
	e := judge(methodCheck, "", true, err)
	switch what, _ := fateOf(e.Code, e.Message); {
	case what != refused || errors.Is(e.Kind, ErrOverloaded):
		return conn.Failed
	case IsTransient(e):
		return conn.Refused
	}
	return conn.Denied
}

func (checkErrors) Describe(endpoint string, err, reasons error) error {
	e := &Error{Op: methodCheck.name, Kind: ErrUnavailable}
	if err != nil {
		e = judge(methodCheck, endpoint, true, err)
	}
	if reasons != nil {
		e.join(reasons)
	}
	return e
}

// Package discoverygrpc is a gRPC resolver for services registered with package discovery or etcd's naming package.
//
//	conn, err := grpc.NewClient("latchkey:///mail/sender",
//		grpc.WithResolvers(discoverygrpc.NewBuilder(c)),
//		grpc.WithDefaultServiceConfig(`{"loadBalancingConfig": [{"round_robin": {}}]}`),
//		grpc.WithTransportCredentials(creds))
//
// The target's path is the service name, in the client's namespace. Pass the builder to each connection; it is not
// registered globally. With [Scheme]("etcd"), targets written for etcd's resolver keep working.
//
// # Guarantees
//
//   - The resolver never blocks a dial. It continues through outages, compaction and a re-created or restored cluster.
//   - It reports the instances that are up, sorted by id, or the draining ones if there are no others.
//   - If there are no instances, a call fails at once unless it waits for readiness. With [discovery.KeepLost], a
//     service that has lost all its instances keeps them for that time.
//
// Balancers read an instance's other fields with [FromEndpoint], or with [FromAddress] if they use only addresses, like
// those built on gRPC's balancer/base. A change to those fields does not break a connection.
package discoverygrpc

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"

	"google.golang.org/grpc/attributes"
	"google.golang.org/grpc/resolver"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/discovery"
	"github.com/latchkey-go/latchkey/recipes/internal/naming"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

// DefaultScheme is the scheme of targets unless [Scheme] gives another one.
const DefaultScheme = "latchkey"

// Option is an option of NewBuilder.
type Option func(*builder)

// Scheme sets the scheme of the targets that are resolved.
func Scheme(scheme string) Option { return func(b *builder) { b.scheme = scheme } }

// Watching sets how services are watched.
func Watching(opts ...discovery.WatchOption) Option {
	return func(b *builder) { b.watch = append(b.watch, opts...) }
}

// NewBuilder returns a builder for grpc.WithResolvers. The client must live longer
// than the connections that use it.
func NewBuilder(c *client.Client, opts ...Option) resolver.Builder {
	b := &builder{client: c, scheme: DefaultScheme}
	for _, opt := range opts {
		opt(b)
	}
	return b
}

// builder is immutable after NewBuilder.
type builder struct {
	client *client.Client
	scheme string
	watch  []discovery.WatchOption
}

// Scheme implements resolver.Builder.
func (b *builder) Scheme() string { return b.scheme }

// Build implements resolver.Builder: it starts to watch the service.
func (b *builder) Build(target resolver.Target, conn resolver.ClientConn, _ resolver.BuildOptions) (resolver.Resolver, error) {
	service := target.Endpoint()
	if err := naming.Check(discovery.ErrName, service, naming.Path); err != nil {
		return nil, fmt.Errorf("discoverygrpc: target %s: %w", target.URL.String(), err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	w := &watcher{service: service, conn: conn, cancel: cancel, ended: make(chan struct{})}
	go w.run(ctx, b)
	return w, nil
}

// watcher is the resolver of one connection.
type watcher struct {
	service string
	conn    resolver.ClientConn
	cancel  context.CancelFunc
	ended   chan struct{} // closed when the goroutine is gone
}

// ResolveNow implements resolver.Resolver. Changes come by themselves.
func (w *watcher) ResolveNow(resolver.ResolveNowOptions) {}

// Close implements resolver.Resolver. It waits for the goroutine.
func (w *watcher) Close() {
	w.cancel()
	<-w.ended
}

// run reports the service until Close.
func (w *watcher) run(ctx context.Context, b *builder) {
	defer close(w.ended)
	var resolved atomic.Bool // gRPC has addresses, or knows that there are none
	trouble := func(err error) {
		var undecodable *client.DecodeError
		if !resolved.Load() && !errors.As(err, &undecodable) {
			w.conn.ReportError(fmt.Errorf("discovery of %q: %w", w.service, err))
		}
	}
	opts := append([]discovery.WatchOption{discovery.OnTrouble(trouble)}, b.watch...)
	refused := func(err error) {
		b.client.Logger().Warn("gRPC resolver cannot watch its service", "service", w.service, "error", err)
		trouble(err)
	}
	err := retry.Always(ctx, refused, func() error {
		for s, err := range discovery.Watch[json.RawMessage](ctx, b.client, w.service, opts...) {
			if err != nil {
				return err
			}
			resolved.Store(true)
			// An error means that the balancer rejects the state, such as an empty one. The
			// next change is reported anyway.
			_ = w.conn.UpdateState(stateOf(s))
		}
		return nil
	})
	if ctx.Err() == nil { // the client is closed
		refused(err)
	}
}

// stateOf lists the instances to send requests to twice: as endpoints, and as addresses
// for the balancers that read only those, such as the ones built on balancer/base.
func stateOf(s discovery.Snapshot[json.RawMessage]) resolver.State {
	draining := func(in discovery.Instance[json.RawMessage]) bool { return in.State == discovery.Draining }
	instances := slices.DeleteFunc(slices.Clone(s.Instances), draining)
	if len(instances) == 0 {
		instances = s.Instances
	}
	state := resolver.State{Endpoints: make([]resolver.Endpoint, 0, len(instances))}
	for _, in := range instances {
		attrs := attributes.New(instanceKey{}, attribute{in})
		state.Endpoints = append(state.Endpoints, resolver.Endpoint{Addresses: []resolver.Address{{Addr: in.Addr}}, Attributes: attrs})
		// BalancerAttributes, unlike Attributes, are not part of a connection's identity.
		//lint:ignore SA1019 balancers built on base have nothing else
		state.Addresses = append(state.Addresses, resolver.Address{Addr: in.Addr, BalancerAttributes: attrs}) //nolint:staticcheck // base has nothing else
	}
	return state
}

// FromAddress is [FromEndpoint] for balancers that work with addresses. The package
// balancer/base keeps the address that it saw first, so it does not show later updates
// of the instance.
func FromAddress(a resolver.Address) (discovery.Instance[json.RawMessage], bool) {
	//lint:ignore SA1019 see stateOf
	return FromEndpoint(resolver.Endpoint{Attributes: a.BalancerAttributes}) //nolint:staticcheck // see stateOf
}

// FromEndpoint returns the instance behind an endpoint, or false if the endpoint is not from this package's resolver.
func FromEndpoint(e resolver.Endpoint) (discovery.Instance[json.RawMessage], bool) {
	a, ok := e.Attributes.Value(instanceKey{}).(attribute)
	return a.in, ok
}

// ErrMetadata means that an instance's metadata does not have the requested type.
var ErrMetadata = errors.New("metadata has a different type")

// Metadata decodes the metadata of the instance behind an endpoint.
func Metadata[M any](e resolver.Endpoint) (M, error) {
	var m M
	in, ok := FromEndpoint(e)
	if !ok || len(in.Meta) == 0 {
		return m, nil
	}
	if err := json.Unmarshal(in.Meta, &m); err != nil {
		return m, fmt.Errorf("%w: %w", ErrMetadata, err)
	}
	return m, nil
}

type instanceKey struct{}

// attribute is an instance as gRPC compares it.
type attribute struct {
	in discovery.Instance[json.RawMessage]
}

// Equal is what gRPC asks whether something has changed.
func (a attribute) Equal(other any) bool {
	b, ok := other.(attribute)
	if !ok || string(a.in.Meta) != string(b.in.Meta) {
		return false
	}
	x, y := a.in, b.in
	return x.Service == y.Service && x.ID == y.ID && x.Addr == y.Addr && x.Zone == y.Zone &&
		x.Version == y.Version && x.Weight == y.Weight && x.State == y.State
}

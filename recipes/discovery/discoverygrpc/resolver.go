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
// The guide is https://github.com/latchkey-go/latchkey/blob/main/docs/recipes/discovery.md#call-a-service-with-grpc.
//
// This package is part of the core, and has no extras. See [Core and extras].
//
// # Guarantees
//
//   - The resolver never blocks a dial. It continues through outages, compaction and a re-created or restored cluster.
//   - It reports the instances that are up, sorted by id, or the draining ones if there are no others.
//   - If there are no instances, a call fails at once unless it waits for readiness.
//   - A service that has lost all its instances keeps them for 5 minutes, or until one registers, as in a
//     [discovery.Provider]. After an outage of the cluster they may only need time to register again. Pass
//     [discovery.KeepLost] to [Watching] for another time, or zero for none. Instances that have drained, or have
//     withdrawn with [discovery.WithHealth], are not kept.
//   - During an outage a connection uses the instances that it knows. gRPC stops the resolver of an idle connection, by
//     default after 30 minutes. If the service cannot be read within half a second of the next call, the connection gets
//     the instances that its builder saw last. With grpc.WithIdleTimeout(0) those are always current.
//     If the service then turns out to be empty, the connection keeps them for 5 minutes, whatever KeepLost says.
//   - The policy round_robin divides calls among the connected instances in proportion to their weights.
//
// # Balancers
//
// gRPC's round_robin ignores weights, so importing this package wraps it. The wrapper changes only which connection a
// call uses, and only for instances from this resolver whose weights differ. Endpoints also have gRPC's own weight
// attribute, which ring_hash reads. Without a service config gRPC uses pick_first, which sends all calls to one instance.
//
// Balancers read an instance's other fields with [FromEndpoint]. A change to those fields does not break a connection.
//
// [Core and extras]: https://github.com/latchkey-go/latchkey/blob/main/docs/recipes/README.md#core-and-extras
package discoverygrpc

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/attributes"
	"google.golang.org/grpc/experimental/balancer/weight"
	"google.golang.org/grpc/resolver"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/client/hooks"
	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/recipes/discovery"
	"github.com/latchkey-go/latchkey/recipes/internal/report"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

// DefaultScheme is the scheme of targets unless [Scheme] gives another one.
const DefaultScheme = "latchkey"

// firstReadPatience is how long a resolver waits for its first read before it uses remembered
// instances, which may be long gone.
const firstReadPatience = 500 * time.Millisecond

// defaultKeepLost is how long lost instances are used while there are no others. It is a Provider's default too.
const defaultKeepLost = 5 * time.Minute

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
	b := &builder{client: c, scheme: DefaultScheme, last: make(map[string]known)}
	for _, opt := range opts {
		opt(b)
	}
	return b
}

// builder outlives the resolvers that it builds. Only last changes after NewBuilder.
type builder struct {
	client *client.Client
	scheme string
	watch  []discovery.WatchOption

	mu   sync.Mutex
	last map[string]known // by service; protected by mu
}

// known is the instances of a service, as read in one epoch of the client.
type known struct {
	instances []discovery.Instance[json.RawMessage]
	epoch     uint64
	first     bool // the first snapshot of a watch, which knows nothing of instances that were lost before it began
}

func (b *builder) remember(service string, k known) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.last[service] = k
	if len(k.instances) == 0 {
		delete(b.last, service)
	}
}

// recall returns the instances that a resolver saw last, unless they are from another cluster.
func (b *builder) recall(service string) (k known, ok bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	k, ok = b.last[service]
	return k, ok && k.epoch == b.client.Epoch()
}

// Scheme implements resolver.Builder.
func (b *builder) Scheme() string { return b.scheme }

// Build implements resolver.Builder: it starts to watch the service.
func (b *builder) Build(target resolver.Target, conn resolver.ClientConn, _ resolver.BuildOptions) (resolver.Resolver, error) {
	service := target.Endpoint()
	if err := layout.CheckName(discovery.ErrName, service, layout.RequirePath); err != nil {
		return nil, fmt.Errorf("discoverygrpc: target %s: %w", target.URL.String(), err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	w := &watcher{builder: b, service: service, conn: conn, cancel: cancel, latest: make(chan known, 1), troubles: make(chan error, 1)}
	w.running.Go(func() { w.watch(ctx) })
	w.running.Go(func() { w.report(ctx) })
	return w, nil
}

// watcher is the resolver of one connection. One goroutine watches the service, and another
// reports to gRPC, so that states that are outdated by then are skipped.
type watcher struct {
	builder  *builder
	service  string
	conn     resolver.ClientConn
	cancel   context.CancelFunc
	running  sync.WaitGroup
	latest   chan known // holds the newest state that has not been reported
	troubles chan error // holds the oldest error that has not been reported
}

// ResolveNow implements resolver.Resolver. Changes come by themselves.
func (w *watcher) ResolveNow(resolver.ResolveNowOptions) {}

// Close implements resolver.Resolver. It waits for the goroutines.
func (w *watcher) Close() {
	w.cancel()
	w.running.Wait()
}

var reporter = &report.Recipe{Name: hooks.Discovery, Attribute: "service"}

// watch follows the service until Close.
func (w *watcher) watch(ctx context.Context) {
	c := w.builder.client
	opts := append([]discovery.WatchOption{discovery.OnTrouble(w.trouble), discovery.KeepLost(defaultKeepLost)}, w.builder.watch...)
	refused := func(err error) {
		if !c.Closed() {
			reporter.For(c, w.service).Warn("gRPC resolver cannot watch its service", err)
		}
		w.trouble(err)
	}
	err := retry.Always(ctx, refused, func() error {
		first := true
		for s, err := range discovery.Watch[json.RawMessage](ctx, c, w.service, opts...) {
			if err != nil {
				return err
			}
			k := known{instances: s.Instances, epoch: c.Epoch(), first: first}
			first = false
			w.builder.remember(w.service, k)
			select {
			case <-w.latest:
			default:
			}
			w.latest <- k
		}
		return nil
	})
	if ctx.Err() == nil { // the client is closed
		refused(err)
	}
}

// trouble passes on why the service cannot be read. It does not block.
func (w *watcher) trouble(err error) {
	var undecodable *client.DecodeError
	if errors.As(err, &undecodable) {
		return
	}
	select {
	case w.troubles <- err:
	default:
	}
}

// report tells gRPC the instances until Close. While it has none, it falls back on those that
// the builder remembers, or else reports the error.
func (w *watcher) report(ctx context.Context) {
	patience := firstReadPatience
	if w.builder.client.Trouble() != nil {
		patience = 0
	}
	late := time.After(patience)
	var current known
	var expired <-chan time.Time // set while current is kept although the service is empty
	for resolved := false; ; {
		var k known
		var ok bool
		var err error
		select {
		case k, ok = <-w.latest:
			if k.first && len(k.instances) == 0 && len(current.instances) > 0 {
				expired = time.After(defaultKeepLost)
				continue
			}
		case <-expired:
			ok = true
		case err = <-w.troubles:
		case <-late:
		case <-ctx.Done():
			return
		}
		if !ok && !resolved {
			k, ok = w.builder.recall(w.service)
		}
		if ok {
			resolved = true
			current = k
			expired = nil
			// An error means that the balancer rejects the state, such as an empty one. The
			// next change is reported anyway.
			_ = w.conn.UpdateState(stateOf(k.instances))
		} else if err != nil && !resolved {
			w.conn.ReportError(fmt.Errorf("discovery of %q: %w", w.service, err))
		}
	}
}

// stateOf lists the instances to send requests to twice: as endpoints, and as addresses
// for the balancers that read only those, such as the ones built on balancer/base.
func stateOf(all []discovery.Instance[json.RawMessage]) resolver.State {
	draining := func(in discovery.Instance[json.RawMessage]) bool { return in.State == discovery.Draining }
	instances := slices.DeleteFunc(slices.Clone(all), draining)
	if len(instances) == 0 {
		instances = all
	}
	state := resolver.State{Endpoints: make([]resolver.Endpoint, 0, len(instances))}
	for _, in := range instances {
		attrs := attributes.New(instanceKey{}, attribute{in})
		endpoint := resolver.Endpoint{Addresses: []resolver.Address{{Addr: in.Addr}}, Attributes: attrs}
		state.Endpoints = append(state.Endpoints, weight.Set(endpoint, weight.EndpointInfo{Weight: in.Weight}))
		state.Addresses = append(state.Addresses, resolver.Address{Addr: in.Addr})
	}
	return state
}

// FromEndpoint returns the instance behind an endpoint, or false if the endpoint is not from this package's resolver.
func FromEndpoint(e resolver.Endpoint) (discovery.Instance[json.RawMessage], bool) {
	a, ok := e.Attributes.Value(instanceKey{}).(attribute)
	return a.in, ok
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

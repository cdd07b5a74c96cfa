package discoverygrpc

import (
	"math/bits"
	"math/rand/v2"
	"slices"
	"sync/atomic"

	"google.golang.org/grpc/balancer"
	"google.golang.org/grpc/balancer/endpointsharding"
	"google.golang.org/grpc/balancer/roundrobin"
	"google.golang.org/grpc/connectivity"
)

// gRPC uses the builder that was registered last under a name, and allows registration only
// during initialization. docs/internals/decisions.md says why the policy has no name of its own.
//
//nolint:gochecknoinits // see above
func init() { balancer.Register(weightedBuilder{balancer.Get(roundrobin.Name)}) }

// weightedBuilder builds gRPC's round_robin, which manages the connections, and intercepts its pickers.
type weightedBuilder struct{ balancer.Builder }

// Build implements balancer.Builder.
func (b weightedBuilder) Build(conn balancer.ClientConn, opts balancer.BuildOptions) balancer.Balancer {
	return b.Builder.Build(weightedConn{conn}, opts)
}

type weightedConn struct{ balancer.ClientConn }

// UpdateState implements balancer.ClientConn.
func (c weightedConn) UpdateState(s balancer.State) {
	s.Picker = withWeights(s.Picker)
	c.ClientConn.UpdateState(s)
}

// withWeights returns a weighted picker over the ready endpoints of p. It returns p itself if
// they are not instances, or all have the same weight.
func withWeights(p balancer.Picker) balancer.Picker {
	var w weightedPicker
	var total uint64
	differ := false
	for _, child := range endpointsharding.ChildStatesFromPicker(p) {
		in, ok := FromEndpoint(child.Endpoint)
		if !ok {
			return p
		}
		if child.State.ConnectivityState == connectivity.Ready {
			total += uint64(in.Weight)
			w.pickers, w.bounds = append(w.pickers, child.State.Picker), append(w.bounds, total)
			differ = differ || uint64(in.Weight) != w.bounds[0]
		}
	}
	if !differ {
		return p
	}
	w.position.Store(rand.Uint64())
	return &w
}

// goldenStep is 2^64 divided by the golden ratio. Its multiples, modulo 2^64, cover the range
// evenly, so even a short run of calls is divided by weight.
const goldenStep = 0x9e3779b97f4a7c15

// weightedPicker gives each endpoint a part of a range in proportion to its weight. Only position changes.
type weightedPicker struct {
	pickers  []balancer.Picker
	bounds   []uint64 // bounds[i] is the sum of the weights of pickers[:i+1]
	position atomic.Uint64
}

// Pick implements balancer.Picker.
func (w *weightedPicker) Pick(info balancer.PickInfo) (balancer.PickResult, error) {
	point, _ := bits.Mul64(w.position.Add(goldenStep), w.bounds[len(w.bounds)-1])
	i, _ := slices.BinarySearch(w.bounds, point+1)
	return w.pickers[i].Pick(info)
}

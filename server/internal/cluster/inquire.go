package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"sync"

	"github.com/latchkey-go/latchkey/server/internal/identity"
	"github.com/latchkey-go/latchkey/server/internal/peer"
)

// inquire asks the member at a peer URL for its view, and tells it own, unless that is zero.
func inquire(ctx context.Context, u string, network peer.Network, own peer.Description) (identity.View, error) {
	d, err := peer.Inquire(ctx, u, network, own)
	var v identity.View
	if err == nil {
		v, err = identity.DecodeView(d.Cluster, d.Member, d.Body)
	}
	if err != nil {
		return identity.View{}, fmt.Errorf("%s: %w", u, err)
	}
	return v, nil
}

// askPeers asks all urls at once, and yields each response or failure as it arrives.
func askPeers(ctx context.Context, urls []string, network peer.Network, own peer.Description) iter.Seq2[identity.View, error] {
	type response struct {
		identity.View
		err error
	}
	return func(yield func(identity.View, error) bool) {
		var wg sync.WaitGroup
		defer wg.Wait()
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		responses := make(chan response, len(urls))
		for _, u := range urls {
			wg.Go(func() {
				v, err := inquire(ctx, u, network, own)
				responses <- response{v, err}
			})
		}
		for range urls {
			if r := <-responses; !yield(r.View, r.err) {
				return
			}
		}
	}
}

// Ask returns the first response of the peers at urls, or else the first failure.
func Ask(ctx context.Context, urls []string, network peer.Network) (identity.View, error) {
	return first(askPeers(ctx, urls, network, peer.Description{}))
}

func first(responses iter.Seq2[identity.View, error]) (_ identity.View, failure error) {
	for v, err := range responses {
		if err == nil {
			return v, nil
		}
		failure = cmp.Or(failure, err)
	}
	return identity.View{}, cmp.Or(failure, errors.New("no member to ask"))
}

// poll asks the peers at urls, and waits for all of them unless one's view is decisive.
func poll(ctx context.Context, urls []string, network peer.Network, decisive func(identity.View) bool) (p identity.Poll) {
	for v, err := range askPeers(ctx, urls, network, peer.Description{}) {
		if errors.Is(err, peer.ErrNotReady) {
			p.Loading = append(p.Loading, err)
		}
		if errors.Is(err, peer.ErrUntrusted) {
			p.Untrusted = append(p.Untrusted, err)
		}
		if err != nil {
			continue
		}
		if p.Add(v); decisive(v) {
			break
		}
	}
	return p
}

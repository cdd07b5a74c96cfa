package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-go/latchkey/server/internal/peer"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// View is the cluster as one peer knows it.
type View struct {
	ClusterID uint64
	Members   []state.Member
}

func memberProtos(members []state.Member) (list []*pb.Member) {
	for _, m := range members {
		list = append(list, m.Proto())
	}
	return list
}

// inquire asks the member at a peer URL.
func inquire(ctx context.Context, u string, secure peer.Secure) (View, error) {
	list := &pb.MemberListResponse{}
	cluster, body, err := peer.Inquire(ctx, u, secure)
	if err == nil {
		err = proto.Unmarshal(body, list)
	}
	if err != nil {
		return View{}, fmt.Errorf("%s: %w", u, err)
	}
	v := View{ClusterID: cluster}
	for _, m := range list.Members {
		v.Members = append(v.Members, state.Member{
			ID: m.ID, Name: m.Name, PeerURLs: m.PeerURLs, ClientURLs: m.ClientURLs, Learner: m.IsLearner,
		})
	}
	return v, nil
}

// askPeers asks all urls at once, and yields each response or failure as it arrives.
func askPeers(ctx context.Context, urls []string, secure peer.Secure) iter.Seq2[View, error] {
	type response struct {
		View
		err error
	}
	return func(yield func(View, error) bool) {
		var wg sync.WaitGroup
		defer wg.Wait()
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		responses := make(chan response, len(urls))
		for _, u := range urls {
			wg.Go(func() {
				v, err := inquire(ctx, u, secure)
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
func Ask(ctx context.Context, urls []string, secure peer.Secure) (_ View, failure error) {
	for v, err := range askPeers(ctx, urls, secure) {
		if err == nil {
			return v, nil
		}
		failure = cmp.Or(failure, err)
	}
	return View{}, cmp.Or(failure, errors.New("no member to ask"))
}
